//! The names of containers.

use smr_model::is_container_name;

use super::{Result, invalid};

const ADJECTIVES: &str = "\
    agile amber ancient bold brave breezy bright brisk calm candid cheerful clever cosmic cozy crisp curious \
    daring deft earnest fair fleet frosty gentle glad golden hardy hearty humble jaunty keen kind lively lucky \
    mellow merry mighty misty modest nimble noble patient placid plucky polite proud quick quiet rapid rustic \
    sandy serene silver sleek snowy spry steady sturdy sunny swift tidy vivid warm wise witty";

const ANIMALS: &str = "\
    albatross badger beaver bison bobcat caribou cheetah condor cougar coyote crane curlew dolphin egret falcon \
    ferret finch gannet gazelle gecko gibbon hare heron ibex ibis iguana jackal jaguar kestrel koala lemur \
    leopard llama lynx magpie manatee marmot marten moose narwhal newt ocelot oriole osprey otter panda pelican \
    plover puffin quail raven robin salmon seal sparrow stork swan tapir tern toucan walrus wombat wren zebra";

/// Returns a name such as `brisk_otter` for the container with this id. If the name is taken, retry
/// with a higher `attempt`, which yields a different name with a numeric suffix.
pub fn generated_name(id: &str, attempt: usize) -> String {
    let number = |position: usize| {
        let start = (attempt * 3 + position) * 3 % 60;
        id.get(start..start + 3).and_then(|it| usize::from_str_radix(it, 16).ok()).unwrap_or(0)
    };
    let word = |words: &'static str, position| {
        words.split(' ').nth(number(position) % words.split(' ').count()).unwrap_or_default()
    };
    let suffix = if attempt == 0 { String::new() } else { number(2).to_string() };
    format!("{}_{}{suffix}", word(ADJECTIVES, 0), word(ANIMALS, 1))
}

/// Checks a name against Docker's rules and returns it without its optional leading slash.
pub fn check_name(requested: &str) -> Result<&str> {
    match requested.strip_prefix('/').unwrap_or(requested) {
        name if is_container_name(name) => Ok(name),
        _ => invalid(format!(
            "Invalid container name ({requested}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed"
        )),
    }
}

/// Returns the short id in a name of the form `<short id>_<name>`. When Compose recreates a
/// container, the replacement has such a name until the old container has been removed.
pub fn replaced_id(name: &str) -> Option<&str> {
    let (id, _) = name.split_once('_')?;
    (id.len() == 12 && id.bytes().all(|digit| digit.is_ascii_hexdigit())).then_some(id)
}
