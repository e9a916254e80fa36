//! Enables authentication at startup, for `--root-password-file` and the variables of Bitnami's image.

use super::ConfigError;
use super::values::RawSettings;
use almadia_etcd::RootPassword;
use almadia_etcd::internal::MemberBackend;
use almadia_member::Member;

const FLAG: &str = "--root-password-file";
const FLAG_VARIABLE: &str = "ALMADIA_ROOT_PASSWORD_FILE";
pub(super) const FILE_VARIABLE: &str = "ETCD_ROOT_PASSWORD_FILE";

/// The password variables, in the precedence order of Bitnami's image. They are kept out of the settings table, whose
/// values may be printed.
pub(super) const VARIABLES: [&str; 2] = [FILE_VARIABLE, "ETCD_ROOT_PASSWORD"];

/// The hashed password, and the setting that it comes from.
pub(super) struct RootPasswordSetting {
    source: &'static str,
    password: RootPassword,
}

impl RootPasswordSetting {
    /// Loads the root password. The variables apply even with a config file, as in Bitnami's entrypoint script.
    pub(super) fn load(
        values: &RawSettings,
        environment: &[(String, String)],
        bcrypt_cost: u32,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Self>, ConfigError> {
        let variables = VARIABLES.into_iter().filter_map(|name| {
            let (_, text) = environment
                .iter()
                .find(|(key, text)| key == name && !text.is_empty())?;
            Some((name, text.as_str()))
        });
        let flag = values.text("root-password-file").map(|path| (FLAG, path));
        let mut given = flag.into_iter().chain(variables);
        let Some((source, text)) = given.next() else {
            // A script or template with an undefined value sets the variable to the empty string.
            let is_empty_password = |(key, text): &&(String, String)| {
                text.is_empty() && (key == FLAG_VARIABLE || VARIABLES.contains(&key.as_str()))
            };
            let empty = environment.iter().filter(is_empty_password);
            warnings.extend(
                empty.map(|(key, _)| format!("{key} is empty, so it does NOT enable authentication")),
            );
            return Ok(None);
        };
        warnings.extend(given.map(|(other, _)| format!("ignoring {other} because {source} is set")));
        let content = match source {
            FLAG | FILE_VARIABLE => std::fs::read(text).map_err(|error| error.to_string()),
            _ => Ok(text.into()),
        };
        // Without the path: it may be the password, given by mistake.
        let password = content
            .and_then(|content| RootPassword::read(&content, bcrypt_cost))
            .map_err(|reason| ConfigError::new(format!("{source}: {reason}")))?;
        Ok(Some(Self { source, password }))
    }

    /// Describes what the member is waiting for during [`RootPasswordSetting::enforce`].
    pub(super) fn waits_for(&self) -> &'static str {
        match self.source {
            FLAG => "a leader, in order to enable authentication (--root-password-file)",
            _ => "a leader, in order to enable authentication (ETCD_ROOT_PASSWORD)",
        }
    }

    /// Applies the root password, and returns once the member may serve clients.
    pub(super) async fn enforce(self, member: &Member) {
        let backend = MemberBackend(member.clone());
        if self.source == FLAG {
            return self.password.enforce(&backend).await;
        }
        self.password.enforce_if_new(&backend).await;
        let member = member.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = report_if_open(&member, self.source) => {}
                _ = member.ended() => {}
            }
        });
    }
}

async fn report_if_open(member: &Member, source: &str) {
    while member.wait_for_auth_state().await.is_err() {}
    if !member.view().auth().is_enabled() {
        tracing::error!(
            "{source} is set, but authentication is DISABLED and every client has full access: the variable protects \
             only a new store. Run 'almadia user add root' and 'almadia auth enable', or start with {FLAG}"
        );
    }
}
