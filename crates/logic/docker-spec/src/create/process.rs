//! The process of a container: its command, environment, health check and restarts.

use std::time::Duration;

use serde_json::Value;
use smr_compose::escape_template;
use smr_model::{
    GoDuration, MASK,
    spec::{Healthcheck, Logging, Reschedule, RestartPolicy, is_emptied},
};

use super::{ContainerRequest, Fields, Result, invalid, mounts::clean_path};

/// Stands for Docker's stop timeout of -1, which waits forever.
const NO_STOP_TIMEOUT: Duration = Duration::from_hours(365 * 24);
/// The shell of a `CMD-SHELL` health check, unless the image sets its own `Shell`.
const DEFAULT_SHELL: [&str; 2] = ["/bin/sh", "-c"];

impl ContainerRequest {
    pub(super) fn read_variables_and_labels(&mut self, config: &mut Fields<'_>) -> Result {
        let mut rules = Vec::new();
        for variable in config.list("Env")? {
            match (super::placement::rule_in_variable(&variable), variable.split_once('=')) {
                (Some(rule), _) => rules.push(rule),
                // Escape the mask, which would otherwise mean "keep the stored value".
                (None, Some((name, MASK))) => {
                    self.spec.envs.push(format!("{}=(( \"{MASK}\" ))", escape_template(name)));
                }
                (None, _) => self.spec.envs.push(escape_template(&variable)),
            }
        }
        for (key, value) in config.map("Labels")? {
            rules.extend(super::placement::rules_in_label(&key, &value)?);
            // The cluster's ownership labels are reserved, so they are not passed to the engine.
            // Clients still see them, because responses use the stored request.
            if !key.is_empty() && key != "managed" && !key.starts_with("smr.") {
                self.spec.labels.insert(key, escape_template(&value));
            }
        }
        self.read_own_labels()?;
        self.read_rules(&rules)
    }

    fn read_own_labels(&mut self) -> Result {
        let label = |name: &str| self.spec.labels.get(name).map_or("", String::as_str);
        // A container of `docker compose run` has its service's labels, but must not get its clients or jobs.
        if label("com.docker.compose.oneoff") == "True" {
            return Ok(());
        }
        let unread = |name: &String| smr_model::unread_label(name, smr_model::NamePlace::Service);
        if let Some(message) = self.spec.labels.keys().find_map(unread) {
            return invalid(message);
        }
        let (routes, warnings) =
            smr_model::routes_in_label(label(smr_model::ROUTES_LABEL)).or_else(invalid)?;
        self.spec.routes = routes;
        let labels = self.spec.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let found = smr_jobs::schedules_in_labels(labels).or_else(invalid)?;
        if found.schedule.is_some() {
            return invalid("the label `io.smr.schedule` needs a service, a stack or `smrctl apply`; a container can have `io.smr.jobs.NAME.cron` and `.command`".to_owned());
        }
        if self.spec.labels.keys().any(|name| name.starts_with(smr_model::MEMBERS_LABEL)) {
            return invalid(
                "the label `io.smr.members` needs a service, a stack or `smrctl apply`".to_owned(),
            );
        }
        (self.spec.jobs, self.spec.backup) = (found.jobs, found.backup);
        self.spec.standby = found.standby;
        self.warnings.extend(warnings.into_iter().chain(found.warnings));
        Ok(())
    }

    pub(super) fn read_process(
        &mut self,
        config: &mut Fields<'_>,
        host: &mut Fields<'_>,
    ) -> Result {
        let spec = &mut self.spec;
        let cleared = || vec![String::new()];
        spec.args = config.list("Cmd")?;
        // An empty list clears the image's entrypoint. A list with an empty string also drops the
        // image's command.
        match config.optional_list("Entrypoint")? {
            None => {}
            Some(list) if list.is_empty() => spec.entrypoint = cleared(),
            Some(list) => {
                if is_emptied(&list) && spec.args.is_empty() {
                    spec.args = cleared();
                }
                spec.entrypoint = list;
            }
        }
        let directory = config.text("WorkingDir")?;
        if !directory.is_empty() && !directory.starts_with('/') {
            return invalid(format!(
                "the working directory '{directory}' is invalid, it needs to be an absolute path"
            ));
        }
        spec.working_dir = clean_path(&directory);
        spec.user = config.text("User")?;
        spec.group_add = host.list("GroupAdd")?;
        spec.init = host.flag("Init")?;
        spec.engine.stdin_once = config.flag("StdinOnce")? && spec.engine.stdin_open;
        let mut log = host.object("LogConfig")?;
        let logging = Logging { driver: log.text("Type")?, options: log.map("Config")? };
        spec.logging = Some(logging).filter(|logging| *logging != Logging::default());
        // Ignored without a warning: the client writes the id file itself, and the other fields
        // describe the image or the client's own streams.
        host.value("ContainerIDFile");
        for key in ["AttachStdin", "AttachStderr", "ArgsEscaped"] {
            config.value(key);
        }
        self.read_health_check(config.object("Healthcheck")?)
    }

    pub(super) fn read_lifecycle(
        &mut self,
        config: &mut Fields<'_>,
        host: &mut Fields<'_>,
    ) -> Result {
        let is_compose = self.compose_project().is_some();
        let spec = &mut self.spec;
        spec.stop_signal = config.text("StopSignal")?;
        spec.stop_timeout = config.optional_number("StopTimeout")?.map(|seconds| {
            let timeout = u64::try_from(seconds).map_or(NO_STOP_TIMEOUT, Duration::from_secs);
            GoDuration(timeout.min(NO_STOP_TIMEOUT))
        });
        let mut policy = host.object("RestartPolicy")?;
        let (name, attempts) = (policy.text("Name")?, policy.number("MaximumRetryCount")?);
        spec.restart = match name.as_str() {
            "" | "no" => RestartPolicy::Never,
            "always" | "unless-stopped" => RestartPolicy::Always,
            "on-failure" => RestartPolicy::OnFailure,
            _ => {
                return invalid(format!(
                    "invalid restart policy: unknown policy '{name}'; use one of 'no', 'always', 'on-failure', or \
                     'unless-stopped'"
                ));
            }
        };
        if attempts < 0 {
            return invalid("invalid restart policy: maximum retry count cannot be negative");
        } else if attempts > 0 && spec.restart == RestartPolicy::OnFailure {
            spec.restart_attempts = Some(u32::try_from(attempts).unwrap_or(u32::MAX));
        } else if attempts > 0 && !name.is_empty() {
            return invalid(
                "invalid restart policy: maximum retry count can only be used with 'on-failure'",
            );
        }
        spec.remove_when_done = host.flag("AutoRemove")?;
        if spec.remove_when_done && spec.restart != RestartPolicy::Never {
            return invalid("can't create 'AutoRemove' container with restart policy");
        }
        // Compose sets `AttachStdout` on all its containers, so for those the label decides.
        let is_attached = config.flag("AttachStdout")?;
        self.is_one_off = match spec.labels.get("com.docker.compose.oneoff") {
            Some(is_one_off) if is_compose => is_one_off.eq_ignore_ascii_case("true"),
            _ => is_attached && (spec.remove_when_done || spec.engine.stdin_once),
        };
        // Do not reschedule a one-off command: its client would not see the second run.
        if self.is_one_off && spec.reschedule == Reschedule::default() {
            spec.reschedule = Reschedule::Never;
        }
        Ok(())
    }

    fn read_health_check(&mut self, mut fields: Fields<'_>) -> Result {
        let mut duration = |key| -> Result<_> {
            Ok(fields.amount(key)?.map(|nanos| GoDuration(Duration::from_nanos(nanos))))
        };
        let mut check = Healthcheck {
            interval: duration("Interval")?,
            timeout: duration("Timeout")?,
            start_period: duration("StartPeriod")?,
            start_interval: duration("StartInterval")?,
            ..Healthcheck::default()
        };
        check.retries = fields.amount("Retries")?.map(|it| u32::try_from(it).unwrap_or(u32::MAX));
        // The leading `CMD` or `CMD-SHELL` stays until `set_image` provides the image's shell.
        check.command = fields.list("Test")?;
        self.inherits_health_command = check.command.is_empty();
        self.spec.healthcheck = Some(check).filter(|check| *check != Healthcheck::default());
        Ok(())
    }

    /// Completes the health check with the shell or the command in the image's `Config`.
    pub(super) fn inherit_health_command(&mut self, image: &Value) -> Result {
        let Some(mut check) = self.spec.healthcheck.take() else { return Ok(()) };
        // The engine fills in the command of an image that no node has yet.
        if self.inherits_health_command && image.is_null() {
            self.spec.healthcheck = Some(check);
            return Ok(());
        }

        let mut image = Fields::new("Config", image)?;
        if self.inherits_health_command {
            check.command = image.object("Healthcheck")?.list("Test")?;
        }
        let mut shell = image.list("Shell")?;
        if shell.is_empty() {
            shell = DEFAULT_SHELL.map(str::to_owned).into();
        }
        self.spec.healthcheck = match check.command.split_first() {
            None => None,
            Some((kind, words)) => Some(match kind.as_str() {
                "CMD" => Healthcheck { command: words.to_vec(), ..check },
                "CMD-SHELL" => Healthcheck { command: [&shell, words].concat(), ..check },
                "NONE" => Healthcheck::default(),
                _ => {
                    let warning =
                        "the health check is disabled: its test must begin with CMD or CMD-SHELL";
                    self.warnings.push(warning.to_owned());
                    Healthcheck::default()
                }
            }),
        };
        Ok(())
    }
}
