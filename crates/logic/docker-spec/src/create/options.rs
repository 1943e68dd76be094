//! The options that a definition takes as Docker's request has them.

use smr_model::{
    Bytes,
    spec::{CONTAINER_OPTIONS, OptionField, OptionName},
};

use super::{ContainerRequest, Fields, Result};

impl ContainerRequest {
    pub(super) fn read_options<'a>(
        &mut self,
        config: &mut Fields<'a>,
        host: &mut Fields<'a>,
    ) -> Result {
        let (options, saturated) =
            (&mut self.spec.engine, |it: u64| u32::try_from(it).unwrap_or(u32::MAX));
        for option in CONTAINER_OPTIONS {
            let OptionName::At(path) = option.docker else { continue };
            let (fields, key) = match path.strip_prefix("HostConfig.") {
                Some(key) => (&mut *host, key),
                None => (&mut *config, path),
            };
            match option.field {
                OptionField::Text(_, field) => *field(options) = fields.text(key)?,
                OptionField::List(_, field) => *field(options) = fields.list(key)?,
                OptionField::Flag(_, field) => *field(options) = fields.flag(key)?,
                OptionField::Size(_, field) => *field(options) = fields.amount(key)?.map(Bytes),
                OptionField::Count(_, field) => {
                    *field(options) = fields.amount(key)?.map(saturated)
                }
                OptionField::Limit(_, field) => {
                    let limit = u64::try_from(fields.number(key)?).ok();
                    *field(options) = limit.filter(|limit| *limit > 0).map(saturated);
                }
                OptionField::Integer(_, field) => {
                    let number = fields.number(key)?;
                    *field(options) = if number == 0 { String::new() } else { number.to_string() };
                }
                OptionField::Map(..) => {}
            }
        }
        Ok(())
    }
}
