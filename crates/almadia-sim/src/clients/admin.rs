//! Changes users, roles and permissions, so that state comparisons cover the auth tables.
//!
//! This client runs only when authentication is disabled.

use super::SharedClientState;
use crate::rng::SeededRng;
use almadia_command::{
    AuthChange, AuthChangeKind, Command, Kind, Permission, RoleGrantPermission, RoleName,
    RoleRevokePermission, UserAdd, UserChangePassword, UserName, UserRole,
};
use bytes::Bytes;
use std::time::Duration;
use tokio::time::sleep;

/// Number of users, kept small so that changes conflict.
const USERS: u64 = 4;
const ROLES: u64 = 3;

/// Maximum pause between changes.
const PAUSE_MS_MAX: u64 = 700;

/// Changes users and roles until the run ends.
pub(super) async fn administer(common: SharedClientState, mut rng: SeededRng) {
    let mut passwords = 0;
    while !common.stops() {
        sleep(Duration::from_millis(rng.between(20, PAUSE_MS_MAX))).await;
        let machine = rng.below(common.machines as u64) as usize;
        passwords += 1;
        let change = AuthChange {
            kind: Some(draw(&mut rng, passwords)),
        };
        let command = Command::from(Kind::Auth(change));
        common.beside(machine, command.into()).await;
    }
}

fn draw(rng: &mut SeededRng, password: u64) -> AuthChangeKind {
    let name = format!("u{}", rng.below(USERS));
    let role = format!("r{}", rng.below(ROLES));
    let key = Bytes::from(format!("k{}", rng.below(4)));
    // Never a real hash: no client logs in here, and bcrypt is slow by design.
    let password_hash = Bytes::from(format!("hash {password}"));
    match rng.below(10) {
        0 | 1 => AuthChangeKind::UserAdd(UserAdd {
            name,
            password_hash,
            no_password: false,
        }),
        2 => AuthChangeKind::UserDelete(UserName { name }),
        3 => AuthChangeKind::UserChangePassword(UserChangePassword { name, password_hash }),
        4 | 5 => AuthChangeKind::UserGrantRole(UserRole { user: name, role }),
        6 => AuthChangeKind::UserRevokeRole(UserRole { user: name, role }),
        7 => AuthChangeKind::RoleAdd(RoleName { name: role }),
        8 if rng.per_mille(300) => AuthChangeKind::RoleDelete(RoleName { name: role }),
        8 => AuthChangeKind::RoleRevokePermission(RoleRevokePermission {
            role,
            key,
            range_end: Bytes::new(),
        }),
        _ => AuthChangeKind::RoleGrantPermission(RoleGrantPermission {
            role,
            permission: Some(Permission {
                kind: rng.below(3) as i32,
                key,
                range_end: Bytes::new(),
            }),
        }),
    }
}
