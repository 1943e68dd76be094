# What the module uses of nixpkgs' `lib`, so that it is evaluated without nixpkgs: as little as it needs, with the same
# meaning. The variable `SMR_NIXPKGS_LIB` puts the real one in its place (see ../nix.rs).
let
  inherit (builtins)
    all
    attrNames
    concatMap
    filter
    foldl'
    head
    isAttrs
    isList
    isString
    mapAttrs
    ;

  show = builtins.concatStringsSep ".";
  named = name: sets: map (set: set.${name}) (filter (set: set ? ${name}) sets);
  union = foldl' (a: b: a // b) { };

  # ---- properties of definitions: `mkIf` and priorities

  # Attribute sets of a definition, whose properties go to their values: names are known before conditions are.
  layers =
    definition:
    if definition._type or null == "if" then
      map (mapAttrs (_: lib.mkIf definition.condition)) (layers definition.content)
    else
      [ definition ];

  # The value of a definition with its priority, unless its condition does not hold.
  values =
    definition:
    let
      property = if isAttrs definition then definition._type or null else null;
    in
    if property == "if" then
      if definition.condition then values definition.content else [ ]
    else if property == "override" then
      map (it: it // { inherit (definition) priority; }) (values definition.content)
    else
      [
        {
          priority = 100;
          value = definition;
        }
      ];

  strongest =
    definitions:
    let
      found = concatMap values definitions;
      least = foldl' (least: it: if it.priority < least then it.priority else least) 9999 found;
    in
    map (it: it.value) (filter (it: it.priority == least) found);

  # ---- options

  merged =
    place: type: found:
    if all type.check found then
      type.merge place found
    else
      throw "A definition for option `${show place}' is not of type `${type.description}'.";

  evaluate =
    place: option: definitions:
    let
      found = strongest definitions;
    in
    if found == [ ] then
      option.default or (throw "The option `${show place}' was accessed but has no value defined.")
    else
      merged place option.type found;

  # A tree of options with the definitions for it; `free` is the type of what there is no option for.
  evaluateTree =
    free: place: options: definitions:
    let
      sets = concatMap layers definitions;
      rest = map (set: removeAttrs set (attrNames options)) sets;
      unknown = attrNames (union rest);
      known = mapAttrs (
        name: option:
        (if option._type or null == "option" then evaluate else evaluateTree free) (
          place ++ [ name ]
        ) option (named name sets)
      ) options;
    in
    if unknown == [ ] then
      known
    else if free == null then
      throw "The option `${show (place ++ [ (head unknown) ])}' does not exist."
    else
      known // free.merge place rest;

  # ---- types

  one =
    place: found:
    if all (it: it == head found) (builtins.tail found) then
      head found
    else
      throw "The option `${show place}' has conflicting definition values.";

  type = description: check: {
    inherit description check;
    merge = one;
  };

  types = {
    anything = type "anything" (_: true);
    bool = type "boolean" builtins.isBool;
    int = type "signed integer" builtins.isInt;
    number = type "signed integer or floating point number" (
      it: builtins.isInt it || builtins.isFloat it
    );
    str = type "string" isString;
    port = type "16 bit unsigned integer; between 0 and 65535 (both inclusive)" (
      it: builtins.isInt it && it >= 0 && it <= 65535
    );
    path = type "absolute path" (it: lib.hasPrefix "/" (toString it));
    package = type "package" (it: it.type or null == "derivation");
    enum = words: type "one of ${builtins.toJSON words}" (it: builtins.elem it words);
    oneOf = bases: type "one of several types" (it: builtins.any (base: base.check it) bases);
    addCheck = base: check: base // { check = it: base.check it && check it; };
    nullOr = base: {
      description = "null or ${base.description}";
      check = it: it == null || base.check it;
      merge = place: found: if all (it: it == null) found then null else base.merge place found;
    };
    listOf = base: {
      description = "list of ${base.description}";
      check = it: isList it && all base.check it;
      merge = place: found: map (it: base.merge place [ it ]) (builtins.concatLists found);
    };
    attrsOf = base: {
      description = "attribute set of ${base.description}";
      check = isAttrs;
      merge =
        place: found:
        let
          each = mapAttrs (name: _: strongest (named name found)) (union found);
        in
        mapAttrs (name: merged (place ++ [ name ]) base) (lib.filterAttrs (_: it: it != [ ]) each);
    };
    submodule =
      {
        options,
        freeformType ? null,
      }:
      {
        description = "submodule";
        check = isAttrs;
        merge = place: evaluateTree freeformType place options;
      };
  };

  lib = {
    inherit types;

    evalModules =
      { modules, specialArgs }:
      let
        args = specialArgs // {
          inherit lib config;
        };
        # A file that several modules import counts once.
        read =
          seen: module:
          let
            file = if builtins.isPath module then import module else module;
            it = if builtins.isFunction file then file args else file;
            imported = foldl' read seen (it.imports or [ ]);
          in
          if builtins.isPath module && builtins.elem module (map (it: it.file) seen) then
            seen
          else
            imported
            ++ [
              {
                file = if builtins.isPath module then module else null;
                options = it.options or { };
                config =
                  it.config or (removeAttrs it [
                    "imports"
                    "options"
                  ]);
              }
            ];
        all = foldl' read [ ] modules;
        options = foldl' lib.recursiveUpdate { } (map (it: it.options) all);
        config = evaluateTree null [ ] options (map (it: it.config) all);
      in
      {
        inherit config options;
      };

    mkOption = option: option // { _type = "option"; };
    mkEnableOption =
      name:
      lib.mkOption {
        type = types.bool;
        default = false;
        description = "Whether to enable ${name}.";
      };
    mkIf = condition: content: {
      _type = "if";
      inherit condition content;
    };
    mkDefault = content: {
      _type = "override";
      priority = 1000;
      inherit content;
    };

    attrByPath =
      path: default: set:
      if path == [ ] then
        set
      else if set ? ${head path} then
        lib.attrByPath (builtins.tail path) default set.${head path}
      else
        default;
    setAttrByPath =
      path: value:
      if path == [ ] then value else { ${head path} = lib.setAttrByPath (builtins.tail path) value; };
    recursiveUpdate =
      a: b:
      a
      // mapAttrs (
        name: it: if isAttrs it && isAttrs (a.${name} or null) then lib.recursiveUpdate a.${name} it else it
      ) b;
    filterAttrs = keep: set: removeAttrs set (filter (name: !keep name set.${name}) (attrNames set));
    mapAttrsToList = f: set: map (name: f name set.${name}) (attrNames set);

    genAttrs =
      names: f:
      builtins.listToAttrs (
        map (name: {
          inherit name;
          value = f name;
        }) names
      );

    optional = condition: it: if condition then [ it ] else [ ];
    optionals = condition: list: if condition then list else [ ];
    unique = foldl' (seen: it: if builtins.elem it seen then seen else seen ++ [ it ]) [ ];
    last = list: builtins.elemAt list (builtins.length list - 1);

    hasPrefix = start: text: builtins.substring 0 (builtins.stringLength start) text == start;
    hasSuffix =
      end: text:
      let
        from = builtins.stringLength text - builtins.stringLength end;
      in
      from >= 0 && builtins.substring from (-1) text == end;
    splitString = by: text: filter isString (builtins.split (lib.escapeRegex by) text);
    escapeRegex = builtins.replaceStrings [ "." ] [ "\\." ];
    optionalString = condition: text: if condition then text else "";
    toInt = builtins.fromJSON;
    importJSON = file: builtins.fromJSON (builtins.readFile file);
    importTOML = file: builtins.fromTOML (builtins.readFile file);

    # Here a set of files is a list of them, and has to exist.
    fileset.unions = map (
      path: if builtins.pathExists path then path else throw "${toString path} does not exist"
    );
    fileset.maybeMissing = path: path;
    fileset.difference = whole: _: whole;
    fileset.toSource =
      { root, fileset }: map (path: lib.removePrefix "${toString root}/" (toString path)) fileset;
    removePrefix =
      start: text:
      if lib.hasPrefix start text then
        builtins.substring (builtins.stringLength start) (-1) text
      else
        text;

    licenses.asl20.spdxId = "Apache-2.0";
    platforms.linux = [
      "aarch64-linux"
      "x86_64-linux"
    ];
  };
in
lib
