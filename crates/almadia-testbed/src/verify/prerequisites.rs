//! Checks each test's prerequisites and reports those that are missing.

use super::cluster::TestCluster;
use super::hooks::Hooks;
use super::lines::AcceptanceTest;
use super::small_disk::SmallDisk;
use almadia_client::check::OutputLanguage;

/// Minimum number of voters for tests that isolate or stop a member.
const SEATS_MIN: usize = 3;

/// Returns the reason why the test cannot run against this cluster, if any.
pub fn cannot(
    test: AcceptanceTest,
    cluster: &TestCluster,
    hooks: &Hooks,
    language: OutputLanguage,
) -> Option<String> {
    let given = &hooks.arguments;
    let takes_away = test.cuts() || test.is_disruptive();
    if takes_away && cluster.members.len() < SEATS_MIN {
        let count = cluster.members.len();
        return Some(pick(
            language,
            format!("hacen falta {SEATS_MIN} miembros con voto, hay {count}"),
            format!("it takes {SEATS_MIN} voters, there are {count}"),
        ));
    }
    match test {
        AcceptanceTest::LeaderKilled if given.kill_command.is_some() || cluster.own.is_some() => None,
        test if test.cuts() || test == AcceptanceTest::LeaderKilled => {
            let (name, reason) = cluster.not_for_exercises()?;
            Some(pick(
                language,
                format!("{name} no admite ejercicios: {reason}"),
                format!("{name} allows no exercises: {reason}"),
            ))
        }
        AcceptanceTest::LostDisk if given.wipe_command.is_none() && cluster.own.is_none() => {
            Some(missing(language, "--wipe-command"))
        }
        AcceptanceTest::Scale if given.scale_command.is_none() && cluster.own.is_none() => {
            Some(missing(language, "--scale-command"))
        }
        AcceptanceTest::FullDisk if given.fill_command.is_none() && cluster.own.is_some() => {
            let reason = SmallDisk::new(&std::env::temp_dir()).err()?;
            Some(pick(
                language,
                format!("no se puede hacer aquí un disco pequeño: {reason}"),
                format!("no small disk can be made here: {reason}"),
            ))
        }
        AcceptanceTest::FullDisk if given.fill_command.is_none() || given.free_command.is_none() => {
            Some(missing(language, "--fill-command, --free-command"))
        }
        _ => None,
    }
}

fn missing(language: OutputLanguage, flags: &str) -> String {
    pick(
        language,
        format!("hace falta decir cómo: {flags}"),
        format!("it needs a command: {flags}"),
    )
}

fn pick(language: OutputLanguage, es: String, en: String) -> String {
    match language {
        OutputLanguage::Es => es,
        OutputLanguage::En => en,
    }
}
