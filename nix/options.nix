# The keys of smr.toml as options. Names, types, defaults and texts are in options.json, which is generated from the
# program's own table: `cargo xtask generate`.
{ lib }:
let
  inherit (lib) types;

  keys = lib.importJSON ./options.json;

  # From JSON Schema, whose patterns match a part of a text; those of Nix match all of it.
  matches =
    pattern: text:
    builtins.match (if lib.hasSuffix "$" pattern then pattern else "${pattern}.*") text != null;

  typeOf =
    key:
    if key.format or null == "path" then
      types.path
    else if key ? anyOf then
      types.oneOf (map typeOf key.anyOf)
    else if key ? enum then
      types.enum key.enum
    else
      {
        boolean = types.bool;
        integer = types.addCheck types.int (inRange key);
        number = types.addCheck types.number (inRange key);
        string = types.addCheck types.str (matches (key.pattern or "^"));
        array = types.addCheck (types.listOf (typeOf key.items)) (
          list: builtins.length list >= key.minItems or 0
        );
        object = types.attrsOf (typeOf key.additionalProperties);
      }
      .${key.type};

  inRange = key: n: n >= key.minimum or n && n <= key.maximum or n;

  option =
    key:
    lib.mkOption {
      type = types.nullOr (typeOf key // { description = key.words; });
      default = null;
      defaultText =
        if key ? defaultWords then
          lib.literalMD key.defaultWords
        else
          lib.literalExpression (lib.generators.toPretty { } (key.default or null));
      inherit (key) example description;
    };

  path = lib.splitString ".";
in
{
  # For a submodule.
  options = builtins.foldl' lib.recursiveUpdate { } (
    lib.mapAttrsToList (name: key: lib.setAttrByPath (path name) (option key)) keys
  );

  # The names of the keys that have a mark: `secret` or `listens`.
  marked = mark: builtins.attrNames (lib.filterAttrs (_: key: key ? ${mark}) keys);

  isSet = settings: name: lib.attrByPath (path name) null settings != null;

  # What holds for a key: its value in `settings`, else the program's default.
  valueOf =
    settings: name:
    let
      set = lib.attrByPath (path name) null settings;
    in
    if set == null then keys.${name}.default or null else set;
}
