//! Records what a registry says about a tag, and judges whether that is news.

use jiff::Timestamp;
use smr_model::{ImageCheck, spec::AutoUpdate};

use super::ImageUser;

/// What a registry has said about a tag.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TagAnswer {
    /// The digest behind it.
    pub digest: String,
    /// The result of [`newer_tag`], or nothing.
    pub newer_tag: String,
    /// Why the list of tags is incomplete, or nothing.
    pub tags_note: String,
}

/// What the digest behind a tag means for a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finding {
    /// It runs everywhere.
    Current,
    /// It has run before. It has failed, was rolled back, or is older than data that may have been migrated.
    ReleasedBefore,
    /// It is newer, and only a user releases it.
    Newer,
    /// It is newer, and may be released from this time on.
    TooYoung(Timestamp),
    /// The next run releases it.
    Due,
}

impl Finding {
    /// Judges the row of the first of `users`.
    pub fn new(
        check: &ImageCheck,
        users: &[ImageUser],
        settings: Option<&AutoUpdate>,
        now: Timestamp,
    ) -> Self {
        let digest = &check.digest;
        let is_behind =
            |user: &&ImageUser| !user.running.is_empty() && !user.running.contains(digest);
        let behind = || users.iter().filter(is_behind);
        if digest.is_empty() || behind().all(|user| user.is_step) {
            return Self::Current;
        }

        // A service that was added later may still get what runs in the first one.
        let was_left =
            users.first().is_some_and(|it| is_behind(&it)) && check.released.contains(digest);
        if was_left || behind().any(|user| user.earlier.contains(digest)) {
            return Self::ReleasedBefore;
        }

        match settings.filter(|it| !it.notify).map(|it| old_enough_at(check, it)) {
            None => Self::Newer,
            Some(time) if time > now => Self::TooYoung(time),
            Some(_) => Self::Due,
        }
    }
}

/// A run sees a digest a moment after its due time. Without some slack, a daily job with `after: 3d` would
/// often miss the third day by that moment.
fn old_enough_at(check: &ImageCheck, settings: &AutoUpdate) -> Timestamp {
    let age = settings.minimum_age();
    if age.is_zero() {
        // The clock of the node that saw it may be ahead.
        return Timestamp::MIN;
    }
    let slack = (age / 100).min(std::time::Duration::from_mins(5));
    check.seen.checked_add(age.saturating_sub(slack)).unwrap_or(Timestamp::MAX)
}

/// Returns the row of a service after a registry has answered for `image`, or has failed to.
pub fn record_answer(
    mut check: ImageCheck,
    image: &str,
    answer: Result<TagAnswer, String>,
    settings: Option<&AutoUpdate>,
    now: Timestamp,
) -> ImageCheck {
    if check.image != image {
        let ImageCheck { released, update, .. } = check;
        check = ImageCheck { image: image.to_owned(), released, update, ..ImageCheck::default() };
    }
    check.checked = now;
    let TagAnswer { digest, newer_tag, tags_note } = match answer {
        Ok(answer) => answer,
        Err(error) => return ImageCheck { error, ..check },
    };

    let is_young =
        !check.digest.is_empty() && settings.is_some_and(|it| old_enough_at(&check, it) > now);
    if !is_young {
        check.too_young = 0;
    }
    if check.digest != digest {
        check.too_young = check.too_young.saturating_add(u32::from(is_young));
        check.seen = now;
    }
    ImageCheck { error: String::new(), digest, newer_tag, tags_note, ..check }
}

/// Splits a tag such as `v1.2-alpine` into its numbers and the text around them.
fn version_parts(tag: &str) -> Option<(Vec<u64>, Vec<&str>)> {
    let is_digit = |it: char| it.is_ascii_digit();
    if !tag.strip_prefix('v').unwrap_or(tag).starts_with(is_digit) {
        return None;
    }
    let numbers = tag.split(|it| !is_digit(it)).filter(|it| !it.is_empty());
    let numbers = numbers.map(|it| it.parse().ok()).collect::<Option<_>>()?;
    Some((numbers, tag.split(is_digit).filter(|it| !it.is_empty()).collect()))
}

/// Returns whether a tag is a version, so that others can be newer.
pub fn has_version(tag: &str) -> bool {
    version_parts(tag).is_some()
}

/// Returns the highest of `tags` that differs from `own` only in its numbers, if it is higher.
pub fn newer_tag<'a>(own: &str, tags: &'a [String]) -> Option<&'a str> {
    let (numbers, form) = version_parts(own)?;
    // A date or the number of a build is not the version that follows 17.
    let width = |numbers: &[u64]| numbers[0].checked_ilog10().unwrap_or(0);

    let candidates = tags.iter().filter_map(|tag| {
        let (other, other_form) = version_parts(tag)?;
        let is_alike = other_form == form
            && other.len() == numbers.len()
            && width(&other) <= width(&numbers) + 1;
        (is_alike && other > numbers).then_some((other, tag.as_str()))
    });
    candidates.max().map(|(_, tag)| tag)
}
