//! Defines the test names and output lines of the acceptance suite.
//!
//! Course material matches on this text, so it must not change.

use almadia_client::check::OutputLanguage;

/// A test of the suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcceptanceTest {
    /// All members start and respond.
    Start,
    /// Exactly one leader is elected.
    FirstLeader,
    /// The leader is isolated, another one is elected.
    NewLeader,
    /// Three sequential writes commit.
    ThreeOperations,
    /// Writes continue without a follower, which then catches up.
    FollowerCut,
    /// Without a majority nothing commits.
    NoAgreement,
    /// Five concurrent writes.
    AtTheSameTime,
    /// The leader's process dies.
    LeaderKilled,
    /// The leader is partitioned from all other members.
    Partition,
    /// A follower returns with an empty disk.
    LostDisk,
    /// Members join and leave.
    Scale,
    /// A follower's disk is full.
    FullDisk,
}

impl AcceptanceTest {
    /// The standard tests, in execution order.
    pub const ALL: [Self; 7] = [
        Self::Start,
        Self::FirstLeader,
        Self::NewLeader,
        Self::ThreeOperations,
        Self::FollowerCut,
        Self::NoAgreement,
        Self::AtTheSameTime,
    ];

    /// The tests that `--disruptive` adds, in execution order.
    pub const DISRUPTIVE: [Self; 5] = [
        Self::LeaderKilled,
        Self::Partition,
        Self::LostDisk,
        Self::Scale,
        Self::FullDisk,
    ];

    /// Returns the test's name, which is not translated.
    pub fn name(self) -> &'static str {
        match self {
            Self::Start => "TestPrimerasPruebas/T1:soloArranqueYparada",
            Self::FirstLeader => "TestPrimerasPruebas/T2:ElegirPrimerLider",
            Self::NewLeader => "TestPrimerasPruebas/T3:FalloAnteriorElegirNuevoLider",
            Self::ThreeOperations => "TestPrimerasPruebas/T4:tresOperacionesComprometidasEstable",
            Self::FollowerCut => "TestAcuerdosConFallos/T5:AcuerdoAPesarDeDesconexionesDeSeguidor_",
            Self::NoAgreement => "TestAcuerdosConFallos/T5:SinAcuerdoPorFallos_",
            Self::AtTheSameTime => "TestAcuerdosConFallos/T5:SometerConcurrentementeOperaciones_",
            Self::LeaderKilled => "TestPerturbaciones/P1:LiderMuerto",
            Self::Partition => "TestPerturbaciones/P2:RedPartida",
            Self::LostDisk => "TestPerturbaciones/P3:DiscoPerdido",
            Self::Scale => "TestPerturbaciones/P4:Escalado",
            Self::FullDisk => "TestPerturbaciones/P5:DiscoLleno",
        }
    }

    /// Returns the name used in the test's keys.
    pub fn key(self) -> &'static str {
        self.name()
            .split(['/', ':'])
            .nth(1)
            .expect("every name has a number")
    }

    /// Returns true if the test isolates members.
    pub fn cuts(self) -> bool {
        matches!(
            self,
            Self::NewLeader | Self::FollowerCut | Self::NoAgreement | Self::Partition
        )
    }

    /// Returns true if the test runs under load.
    pub fn is_disruptive(self) -> bool {
        Self::DISRUPTIVE.contains(&self)
    }
}

/// A progress line printed during a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProgressLine {
    /// The suite asks each member for the leader.
    LookingForLeader,
    /// The leader's ordinal and term.
    Leader(u64, u64),
    /// The member with this ordinal is being isolated.
    Cutting(u64),
    /// The member with this ordinal is being reconnected.
    Healing(u64),
    /// The member has committed all entries.
    Good(u64),
    /// The member is missing committed entries.
    NotCommitted(u64),
}

impl ProgressLine {
    /// Returns the text in the given language.
    pub fn text(self, language: OutputLanguage) -> String {
        match (language, self) {
            (OutputLanguage::Es, Self::LookingForLeader) => "Probando lider en curso".to_owned(),
            (OutputLanguage::En, Self::LookingForLeader) => "Looking for the current leader".to_owned(),
            (OutputLanguage::Es, Self::Leader(leader, term)) => format!("Lider: {leader}, mandato: {term}"),
            (OutputLanguage::En, Self::Leader(leader, term)) => format!("Leader: {leader}, term: {term}"),
            (OutputLanguage::Es, Self::Cutting(ordinal)) => format!("Desconecto a: {ordinal}"),
            (OutputLanguage::En, Self::Cutting(ordinal)) => format!("Disconnecting: {ordinal}"),
            (OutputLanguage::Es, Self::Healing(ordinal)) => format!("Reconectando {ordinal}"),
            (OutputLanguage::En, Self::Healing(ordinal)) => format!("Reconnecting {ordinal}"),
            (OutputLanguage::Es, Self::Good(ordinal)) => format!("BIEN: {ordinal}"),
            (OutputLanguage::En, Self::Good(ordinal)) => format!("GOOD: {ordinal}"),
            (OutputLanguage::Es, Self::NotCommitted(ordinal)) => {
                format!("El nodo {ordinal} no tiene todas las entradas comprometidas")
            }
            (OutputLanguage::En, Self::NotCommitted(ordinal)) => {
                format!("Member {ordinal} does not have all entries committed")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Course material matches on these exact lines.
    #[test]
    fn output_lines_are_stable() {
        for (line, text) in [
            (ProgressLine::LookingForLeader, "Probando lider en curso"),
            (ProgressLine::Leader(2, 17), "Lider: 2, mandato: 17"),
            (ProgressLine::Cutting(0), "Desconecto a: 0"),
            (ProgressLine::Healing(2), "Reconectando 2"),
            (ProgressLine::Good(1), "BIEN: 1"),
            (
                ProgressLine::NotCommitted(1),
                "El nodo 1 no tiene todas las entradas comprometidas",
            ),
        ] {
            assert_eq!(line.text(OutputLanguage::Es), text);
            assert_ne!(line.text(OutputLanguage::En), text);
        }
    }
}
