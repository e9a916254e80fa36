//! Manages roles and their permissions: `almadia role`.

use almadia_proto::authpb::Permission;
use almadia_proto::authpb::permission::Type;
use almadia_proto::etcdserverpb::auth_client::AuthClient;
use almadia_proto::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGrantPermissionRequest,
    AuthRoleListRequest, AuthRoleRevokePermissionRequest,
};
use serde_json::{Map, Value, json};

use super::auth_report::{done, named, names};
use super::cluster::{Cluster, RetryPolicy};
use super::error::CommandError;
use super::etcdctl::PrintableResponse;
use super::key_range::{KeyArguments, prefix_end};
use super::output::{Report, escaped, insert_bytes, table};

/// The subcommands of `almadia role`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum RoleCommand {
    /// Create a role.
    #[command(after_help = "Examples:\n  almadia role add reader")]
    Add(RoleName),
    /// Show the permissions of a role.
    #[command(after_help = "Examples:\n  almadia role get reader\n  almadia role get reader -o json")]
    Get(RoleName),
    /// List all roles.
    #[command(after_help = "Examples:\n  almadia role list")]
    List,
    /// Delete a role and revoke it from all users.
    #[command(after_help = "Examples:\n  almadia role delete reader")]
    Delete(RoleName),
    /// Grant a role permission on a key or a range of keys.
    #[command(
        visible_alias = "grant-permission",
        after_help = "\
A new grant for the same keys replaces the previous one.

Examples:
  almadia role grant reader read --prefix app/
  almadia role grant writer readwrite a c     keys from a up to, but not including, c
  almadia role grant admin readwrite --prefix \"\""
    )]
    Grant(RoleGrantArguments),
    /// Revoke a permission from a role. Specify the keys exactly as they were granted.
    #[command(
        visible_alias = "revoke-permission",
        after_help = "Examples:\n  almadia role revoke reader --prefix app/\n  almadia role revoke writer a c"
    )]
    Revoke(RoleRevokeArguments),
}

/// The arguments with only a role.
#[derive(Clone, Debug, clap::Args)]
pub struct RoleName {
    /// Name of the role.
    pub name: String,
}

/// The arguments of `almadia role grant`.
#[derive(Clone, Debug, clap::Args)]
pub struct RoleGrantArguments {
    /// Name of the role.
    pub name: String,
    /// Type of permission.
    #[arg(value_enum, ignore_case = true)]
    pub access: Access,
    /// The keys.
    #[command(flatten)]
    pub keys: KeyArguments,
}

/// The arguments of `almadia role revoke`.
#[derive(Clone, Debug, clap::Args)]
pub struct RoleRevokeArguments {
    /// Name of the role.
    pub name: String,
    /// The keys.
    #[command(flatten)]
    pub keys: KeyArguments,
}

/// Kinds of access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Access {
    /// Read and watch keys.
    Read,
    /// Write and delete keys.
    Write,
    /// Read, watch, write and delete keys.
    Readwrite,
}

/// Runs the command.
pub async fn run(command: &RoleCommand, cluster: &Cluster) -> Result<Report, CommandError> {
    match command {
        RoleCommand::Add(arguments) => add(&arguments.name, cluster).await,
        RoleCommand::Get(arguments) => permissions(&arguments.name, cluster).await,
        RoleCommand::List => list(cluster).await,
        RoleCommand::Delete(arguments) => delete(&arguments.name, cluster).await,
        RoleCommand::Grant(arguments) => grant(arguments, cluster).await,
        RoleCommand::Revoke(arguments) => revoke(arguments, cluster).await,
    }
}

async fn add(name: &str, cluster: &Cluster) -> Result<Report, CommandError> {
    let message = AuthRoleAddRequest {
        name: name.to_owned(),
    };
    let answer = cluster
        .ask(RetryPolicy::OnlyIfNotCarriedOut, message, AuthClient::role_add)
        .await?;
    let (text, json) = (format!("role {name} created"), json!({ "role": name }));
    let words = format!("Role {name} created");
    Ok(done(&text, json, words, answer.get_ref().header))
}

/// The permissions of a role.
pub async fn permissions(name: &str, cluster: &Cluster) -> Result<Report, CommandError> {
    let message = AuthRoleGetRequest {
        role: name.to_owned(),
    };
    let answer = cluster
        .ask(RetryPolicy::Freely, message, AuthClient::role_get)
        .await?;
    let report = render(name, &answer.get_ref().perm);
    Ok(report.answering(PrintableResponse::Role(name.to_owned(), answer.into_inner())))
}

async fn list(cluster: &Cluster) -> Result<Report, CommandError> {
    let answer = cluster
        .ask(RetryPolicy::Freely, AuthRoleListRequest {}, AuthClient::role_list)
        .await?;
    let roles = &answer.get_ref().roles;
    let report = names(roles, json!({ "roles": roles }));
    Ok(report.answering(named("roles", roles, answer.get_ref().header)))
}

async fn delete(name: &str, cluster: &Cluster) -> Result<Report, CommandError> {
    let message = AuthRoleDeleteRequest {
        role: name.to_owned(),
    };
    let answer = cluster
        .ask(RetryPolicy::OnlyIfNotCarriedOut, message, AuthClient::role_delete)
        .await?;
    let (text, json) = (format!("role {name} deleted"), json!({ "role": name }));
    let words = format!("Role {name} deleted");
    Ok(done(&text, json, words, answer.get_ref().header))
}

async fn grant(arguments: &RoleGrantArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let range = arguments.keys.range()?;
    let access = match arguments.access {
        Access::Read => Type::Read,
        Access::Write => Type::Write,
        Access::Readwrite => Type::Readwrite,
    };
    let permission = Permission {
        perm_type: access.into(),
        key: range.key,
        range_end: range.end,
    };
    let message = AuthRoleGrantPermissionRequest {
        name: arguments.name.clone(),
        perm: Some(permission.clone()),
    };
    let answer = cluster
        .ask(RetryPolicy::Freely, message, AuthClient::role_grant_permission)
        .await?;
    let text = format!(
        "{} permission on {} granted to role {}",
        access_name(permission.perm_type),
        keys(&permission),
        arguments.name
    );
    Ok(done(
        &text,
        json!({ "role": arguments.name, "permission": json(&permission) }),
        format!("Role {} updated", arguments.name),
        answer.get_ref().header,
    ))
}

async fn revoke(arguments: &RoleRevokeArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let range = arguments.keys.range()?;
    let message = AuthRoleRevokePermissionRequest {
        role: arguments.name.clone(),
        key: range.key.clone(),
        range_end: range.end.clone(),
    };
    let answer = cluster
        .ask(
            RetryPolicy::OnlyIfNotCarriedOut,
            message,
            AuthClient::role_revoke_permission,
        )
        .await?;
    let permission = Permission {
        key: range.key,
        range_end: range.end,
        ..Permission::default()
    };
    let text = format!(
        "permission on {} revoked from role {}",
        keys(&permission),
        arguments.name
    );
    let json = json!({ "role": arguments.name });
    Ok(done(
        &text,
        json,
        revoked_words(&permission, &arguments.name),
        answer.get_ref().header,
    ))
}

/// Returns etcdctl's message for a revoked permission.
fn revoked_words(permission: &Permission, role: &str) -> String {
    let text = String::from_utf8_lossy;
    let key = text(&permission.key);
    let range = match &permission.range_end[..] {
        b"" => format!("key {key}"),
        b"\0" => format!("range [{key}, <open ended>"),
        end => format!("range [{key}, {})", text(end)),
    };
    format!("Permission of {range} is revoked from role {role}")
}

fn render(name: &str, permissions: &[Permission]) -> Report {
    let rows: Vec<Vec<String>> = permissions
        .iter()
        .map(|permission| vec![access_name(permission.perm_type).to_owned(), keys(permission)])
        .collect();
    let permissions: Vec<Value> = permissions.iter().map(json).collect();
    Report::new(
        table(&["ACCESS", "KEYS"], &rows),
        json!({ "role": name, "permissions": permissions }),
    )
}

fn access_name(access: i32) -> &'static str {
    match Type::try_from(access) {
        Ok(Type::Read) => "read",
        Ok(Type::Write) => "write",
        Ok(Type::Readwrite) => "readwrite",
        Err(_) => "unknown",
    }
}

/// Formats a key range for display.
fn keys(permission: &Permission) -> String {
    let (key, end) = (&permission.key[..], &permission.range_end[..]);
    match (key, end) {
        (b"\0", b"\0") => "all keys".to_owned(),
        (key, b"") => escaped(key),
        (key, b"\0") => format!("range [{}, <open ended>)", escaped(key)),
        (key, end) if prefix_end(key)[..] == *end => format!("prefix {}", escaped(key)),
        (key, end) => format!("range [{}, {})", escaped(key), escaped(end)),
    }
}

fn json(permission: &Permission) -> Value {
    let mut object = Map::new();
    object.insert("access".into(), access_name(permission.perm_type).into());
    insert_bytes(&mut object, "key", &permission.key);
    insert_bytes(&mut object, "end", &permission.range_end);
    Value::Object(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_role_permissions() {
        let permission = |access: Type, key: &'static str, end: &'static str| Permission {
            perm_type: access.into(),
            key: key.into(),
            range_end: end.into(),
        };
        let permissions = [
            permission(Type::Read, "\0", "\0"),
            permission(Type::Write, "a", ""),
            permission(Type::Readwrite, "app/", "app0"),
            permission(Type::Read, "b", "\0"),
            permission(Type::Read, "c", "e"),
        ];
        let report = render("r", &permissions);
        let expected = "\
ACCESS     KEYS
read       all keys
write      a
readwrite  prefix app/
read       range [b, <open ended>)
read       range [c, e)
";
        assert_eq!(String::from_utf8(report.text).expect("UTF-8"), expected);
        assert_eq!(report.json["permissions"][2]["end"], "app0");
    }
}
