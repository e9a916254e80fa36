//! Loads the configuration, credentials and identity as a restart would, without using them.

use super::root_password::FILE_VARIABLE;
use super::table::ValueKind;
use super::values::RawSettings;
use super::{Flags, RootPasswordSetting, environment};
use almadia_identity::{IDENT_FILE, Identity};
use std::cell::Cell;
use std::error::Error;
use std::{fs, io};

/// The lowest cost, because the hash is discarded.
const BCRYPT_COST: u32 = 4;

/// Returns why the member could not start again, or `None` if a file is a pipe, which can be read only once.
pub(super) fn run(flags: &Flags) -> Option<Result<(), String>> {
    let is_config_piped = Cell::new(false);
    let values = RawSettings::gather(&flags.given, &environment(), |path| {
        is_config_piped.set(is_pipe(path));
        match is_config_piped.get() {
            true => Err(io::ErrorKind::Unsupported.into()),
            false => fs::read(path),
        }
    });
    if is_config_piped.get() || values.as_ref().is_ok_and(names_pipe) {
        return None;
    }
    Some(
        values
            .map_err(Box::from)
            .and_then(load)
            .map_err(|error| error.to_string()),
    )
}

fn load(mut values: RawSettings) -> Result<(), Box<dyn Error>> {
    let settings = super::load_settings(&mut values)?;
    RootPasswordSetting::load(&values, &environment(), BCRYPT_COST, &mut Vec::new())?;
    if let Some(witness) = settings.witness {
        // It sends no request: failed logins could lock the running member out of its witness.
        witness.open().map_err(super::witness::invalid)?;
    }
    almadia_data_dir::internal::check_directory(&settings.server.data_dir)?;
    let path = settings.server.data_dir.join(IDENT_FILE);
    Identity::read(&fs::read(&path).map_err(|error| format!("cannot read {}: {error}", path.display()))?)?;
    Ok(almadia_server::internal::check_tls_files(&settings.checked)?)
}

fn names_pipe(values: &RawSettings) -> bool {
    let in_settings = values.iter().any(|(setting, text)| match setting.name {
        "auth-token" => text.split([',', '=']).any(is_pipe),
        _ => setting.value == ValueKind::Text("FILE") && is_pipe(text),
    });
    in_settings || std::env::var(FILE_VARIABLE).is_ok_and(|path| is_pipe(&path))
}

fn is_pipe(path: &str) -> bool {
    fs::metadata(path).is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir())
}
