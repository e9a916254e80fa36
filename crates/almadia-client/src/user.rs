//! Manages users: `almadia user`.

use std::io::IsTerminal;

use almadia_proto::authpb::UserAddOptions;
use almadia_proto::etcdserverpb::auth_client::AuthClient;
use almadia_proto::etcdserverpb::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
};
use serde_json::{Value, json};

pub use super::auth_report::{done, named, names};
use super::cluster::{Cluster, RetryPolicy, request};
use super::dialect::is_called_etcdctl;
use super::error::CommandError;
use super::etcdctl::{self, EtcdctlFormat, Kind, PrintableResponse};
use super::login::piped_line;
use super::output::{Report, tell_line, without_controls};
use super::role::permissions;
use super::terminal;
use crate::parse;

/// The subcommands of `almadia user`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum UserCommand {
    /// Create a user.
    #[command(after_help = "\
If no password is given, the command prompts for it. Without a terminal, it reads one line from standard input.

Examples:
  almadia user add ann
  almadia user add ann < password.txt
  almadia user add ann --no-password          authenticate by client certificate only")]
    Add(UserAddArguments),
    /// Show the roles of a user.
    #[command(after_help = "Examples:\n  almadia user get ann")]
    Get(UserGetArguments),
    /// List all users.
    #[command(after_help = "Examples:\n  almadia user list")]
    List,
    /// Delete a user.
    #[command(after_help = "Examples:\n  almadia user delete ann")]
    Delete(UserName),
    /// Change the password of a user.
    #[command(after_help = "\
The command prompts for the new password. Without a terminal, it reads one line from standard input. Clients that
are logged in as this user must log in again.

Examples:
  almadia user passwd ann
  almadia user passwd ann < password.txt")]
    Passwd(UserPasswdArguments),
    /// Grant a role to a user.
    #[command(after_help = "Examples:\n  almadia user grant-role ann reader")]
    GrantRole(UserAndRole),
    /// Revoke a role from a user.
    #[command(after_help = "Examples:\n  almadia user revoke-role ann reader")]
    RevokeRole(UserAndRole),
}

/// The arguments of `almadia user add`.
#[derive(Clone, clap::Args)]
pub struct UserAddArguments {
    /// Name of the user. NAME:PASSWORD also sets the password, which is then visible in the process list.
    #[arg(value_name = "NAME[:PASSWORD]")]
    pub name: String,
    /// Create the user without a password, for authentication by client certificate only.
    #[arg(long)]
    pub no_password: bool,
    /// Password of the new user (visible in the process list). With this flag, NAME may contain a colon.
    #[arg(long, value_name = "PASSWORD", conflicts_with = "no_password")]
    pub new_user_password: Option<String>,
    /// Prompt for the password. With --interactive=false, read it from standard input.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse::boolean)]
    pub interactive: Option<bool>,
}

/// Implemented manually to keep the password out of logs.
impl std::fmt::Debug for UserAddArguments {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("UserAddArguments").finish_non_exhaustive()
    }
}

/// The arguments of `almadia user passwd`.
#[derive(Clone, Debug, clap::Args)]
pub struct UserPasswdArguments {
    /// Name of the user.
    pub name: String,
    /// Prompt for the password. With --interactive=false, read it from standard input.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse::boolean)]
    pub interactive: Option<bool>,
}

/// The arguments of `almadia user get`.
#[derive(Clone, Debug, clap::Args)]
pub struct UserGetArguments {
    /// Name of the user.
    pub name: String,
    /// Also show the permissions of each role.
    #[arg(long)]
    pub detail: bool,
}

/// The arguments with only a user.
#[derive(Clone, Debug, clap::Args)]
pub struct UserName {
    /// Name of the user.
    pub name: String,
}

/// A user and a role.
#[derive(Clone, Debug, clap::Args)]
pub struct UserAndRole {
    /// Name of the user.
    pub name: String,
    /// Name of the role.
    pub role: String,
}

/// Runs the command.
pub async fn run(command: &UserCommand, cluster: &Cluster) -> Result<Report, CommandError> {
    match command {
        UserCommand::Add(arguments) => add(arguments, cluster).await,
        UserCommand::Get(arguments) => get(arguments, cluster).await,
        UserCommand::List => list(cluster).await,
        UserCommand::Delete(arguments) => delete(&arguments.name, cluster).await,
        UserCommand::Passwd(arguments) => passwd(arguments, cluster).await,
        UserCommand::GrantRole(arguments) => grant_role(arguments, cluster).await,
        UserCommand::RevokeRole(arguments) => revoke_role(arguments, cluster).await,
    }
}

async fn add(arguments: &UserAddArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let given = arguments.name.as_str();
    // For etcdctl an empty flag counts as not given.
    let from_flag = arguments.new_user_password.as_ref();
    let from_flag = from_flag.filter(|password| !password.is_empty() || !is_called_etcdctl());
    let (name, password) = match (from_flag, given.split_once(':')) {
        _ if arguments.no_password => (given, String::new()),
        (Some(password), _) => (given, password.clone()),
        (None, Some((name, password))) => (name, password.to_owned()),
        (None, None) => (given, new_password(given, arguments.interactive)?),
    };
    let message = AuthUserAddRequest {
        name: name.to_owned(),
        password,
        options: Some(UserAddOptions {
            no_password: arguments.no_password,
        }),
        hashed_password: String::new(),
    };
    let answer = cluster
        .set_password(|channel| {
            let message = request(message.clone());
            async move { AuthClient::new(channel).user_add(message).await }
        })
        .await?;
    if message.password.is_empty() && !arguments.no_password {
        tell_line(&format!(
            "almadia: the password of {name} is empty: anyone can log in as this user; set one with 'almadia \
             user passwd'"
        ));
    }
    let (text, json) = (format!("user {name} created"), json!({ "user": name }));
    let words = format!("User {name} created");
    Ok(done(&text, json, words, answer.get_ref().header))
}

async fn get(arguments: &UserGetArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let name = arguments.name.as_str();
    let message = AuthUserGetRequest {
        name: name.to_owned(),
    };
    let answer = cluster
        .ask(RetryPolicy::Freely, message, AuthClient::user_get)
        .await?;
    let (header, roles) = (answer.get_ref().header, &answer.get_ref().roles);
    if arguments.detail {
        return details(name, roles, cluster).await;
    }
    let words = format!(
        "User: {name}\nRoles:{}\n",
        roles.iter().map(|role| format!(" {role}")).collect::<String>()
    );
    let report = names(roles, json!({ "user": name, "roles": roles }));
    Ok(report.answering(PrintableResponse::Names {
        text: words,
        field: "roles",
        header,
        names: roles.clone(),
    }))
}

/// The plain text output format, with unencoded keys.
const PLAIN: EtcdctlFormat = EtcdctlFormat {
    kind: Kind::Simple,
    hex: false,
};

/// Fetches the permissions of each of the user's roles.
async fn details(name: &str, roles: &[String], cluster: &Cluster) -> Result<Report, CommandError> {
    let mut text = String::new();
    let mut words = format!("User: {name}\n").into_bytes();
    let mut json = Vec::new();
    for role in roles {
        let granted = permissions(role, cluster).await?;
        text.push_str(&format!(
            "role {}\n{}",
            without_controls(role),
            String::from_utf8_lossy(&granted.text)
        ));
        json.push(granted.json.clone());
        words.push(b'\n');
        words.extend(etcdctl::render(
            PLAIN,
            granted.answer.as_deref(),
            b"",
            &Value::Null,
        )?);
    }
    let words = String::from_utf8_lossy(&words).into_owned();
    Ok(Report::new(text, json!({ "user": name, "roles": json })).answering(PrintableResponse::Text(words)))
}

async fn list(cluster: &Cluster) -> Result<Report, CommandError> {
    let answer = cluster
        .ask(RetryPolicy::Freely, AuthUserListRequest {}, AuthClient::user_list)
        .await?;
    let users = &answer.get_ref().users;
    let report = names(users, json!({ "users": users }));
    Ok(report.answering(named("users", users, answer.get_ref().header)))
}

async fn delete(name: &str, cluster: &Cluster) -> Result<Report, CommandError> {
    let message = AuthUserDeleteRequest {
        name: name.to_owned(),
    };
    let answer = cluster
        .ask(RetryPolicy::OnlyIfNotCarriedOut, message, AuthClient::user_delete)
        .await?;
    let (text, json) = (format!("user {name} deleted"), json!({ "user": name }));
    let words = format!("User {name} deleted");
    Ok(done(&text, json, words, answer.get_ref().header))
}

async fn passwd(arguments: &UserPasswdArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let name = arguments.name.as_str();
    let message = AuthUserChangePasswordRequest {
        name: name.to_owned(),
        password: new_password(name, arguments.interactive)?,
        hashed_password: String::new(),
    };
    let answer = cluster
        .set_password(|channel| {
            let message = request(message.clone());
            async move { AuthClient::new(channel).user_change_password(message).await }
        })
        .await?;
    if message.password.is_empty() {
        tell_line(&format!(
            "almadia: the password is empty: {name} cannot log in with a password until a new one is set"
        ));
    }
    let (text, json) = (format!("password of {name} changed"), json!({ "user": name }));
    let words = "Password updated".to_owned();
    Ok(done(&text, json, words, answer.get_ref().header))
}

async fn grant_role(arguments: &UserAndRole, cluster: &Cluster) -> Result<Report, CommandError> {
    let message = AuthUserGrantRoleRequest {
        user: arguments.name.clone(),
        role: arguments.role.clone(),
    };
    let answer = cluster
        .ask(RetryPolicy::Freely, message, AuthClient::user_grant_role)
        .await?;
    let UserAndRole { name, role } = arguments;
    Ok(done(
        &format!("role {role} granted to user {name}"),
        json!({ "user": name, "role": role }),
        format!("Role {role} is granted to user {name}"),
        answer.get_ref().header,
    ))
}

async fn revoke_role(arguments: &UserAndRole, cluster: &Cluster) -> Result<Report, CommandError> {
    let message = AuthUserRevokeRoleRequest {
        name: arguments.name.clone(),
        role: arguments.role.clone(),
    };
    let answer = cluster
        .ask(
            RetryPolicy::OnlyIfNotCarriedOut,
            message,
            AuthClient::user_revoke_role,
        )
        .await?;
    let UserAndRole { name, role } = arguments;
    Ok(done(
        &format!("role {role} revoked from user {name}"),
        json!({ "user": name, "role": role }),
        format!("Role {role} is revoked from user {name}"),
        answer.get_ref().header,
    ))
}

/// Reads a password from the terminal, or from the first line of standard input.
fn new_password(name: &str, interactive: Option<bool>) -> Result<String, CommandError> {
    let is_interactive = interactive != Some(false);
    let typed = if is_interactive && std::io::stdin().is_terminal() {
        terminal::ask_new_secret(name)?
    } else {
        None
    };
    let password = typed
        .map_or_else(piped_line, |typed| Ok(Some(typed)))?
        .ok_or_else(|| {
            CommandError::usage(format!(
                "no password given for user {name}: pass it on standard input, or create the user with \
                 --no-password"
            ))
        })?;
    // As in etcdctl: `echo "$A $B"` with unset variables must not set the password to a blank.
    if !is_interactive && is_called_etcdctl() && password.trim().is_empty() {
        return Ok(String::new());
    }
    if is_interactive && is_called_etcdctl() {
        if password.is_empty() {
            return Err(CommandError::usage("empty password"));
        }
        // etcdctl reads the confirmation from a pipe too.
        if !std::io::stdin().is_terminal() && piped_line()?.is_some_and(|second| second != password) {
            return Err(CommandError::usage("given passwords are different"));
        }
    }
    Ok(password)
}
