//! Formats faults for human-readable timelines.

use super::{Fault, LEADER};
use almadia_disk::PowerLossMode;
use std::fmt;

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Kill { host, down_ms } => write!(f, "{} is killed, for {down_ms} ms", machine(*host)),
            Fault::PowerLoss { host, loss, down_ms } => {
                let host = machine(*host);
                write!(f, "{host} loses power for {down_ms} ms, {}", kept(*loss))
            }
            Fault::PowerLossAll { loss, down_ms } => {
                write!(f, "all lose power for {down_ms} ms, {}", kept(*loss))
            }
            Fault::PowerLossInside { host, calls, loss } => write!(
                f,
                "{} loses power {calls} calls of its disk from now, {}",
                machine(*host),
                kept(*loss)
            ),
            Fault::PowerLossAtVote {
                host,
                within_ms,
                down_ms,
            } => write!(
                f,
                "{} loses power for {down_ms} ms when it gives its vote within {within_ms} ms",
                machine(*host)
            ),
            Fault::Pause { host, for_ms } => write!(f, "{} stands still for {for_ms} ms", machine(*host)),
            Fault::Partition {
                group,
                resets,
                for_ms,
            } => {
                let how = if *resets { ", connections are reset" } else { "" };
                write!(
                    f,
                    "{} cut off from all others for {for_ms} ms{how}",
                    machines(*group)
                )
            }
            Fault::OneWay {
                host,
                is_deaf: true,
                for_ms,
            } => write!(f, "{} receives nothing for {for_ms} ms", machine(*host)),
            Fault::OneWay { host, for_ms, .. } => {
                write!(f, "{} reaches no other machine for {for_ms} ms", machine(*host))
            }
            Fault::Link { one, other, for_ms } => write!(
                f,
                "{} and {} do not reach each other for {for_ms} ms",
                machine(*one),
                machine(*other)
            ),
            Fault::HoldOwn { for_ms } => {
                write!(
                    f,
                    "no entry of a leader's own term reaches another member, for {for_ms} ms"
                )
            }
            Fault::LossyNetwork { per_mille, for_ms } => {
                write!(f, "{per_mille} of 1000 frames are lost, for {for_ms} ms")
            }
            Fault::SlowNetwork { spread_ms, for_ms } => {
                write!(f, "frames take {}{spread_ms} ms, for {for_ms} ms", self.up_to())
            }
            Fault::Reset { host } => write!(f, "connections of {} are reset", machine(*host)),
            _ => self.more(f),
        }
    }
}

impl Fault {
    fn up_to(&self) -> &'static str {
        if self.is_steady() { "" } else { "up to " }
    }

    fn more(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::SlowDisk {
                host,
                sync_ms,
                for_ms,
            } => write!(
                f,
                "syncs of {} take {}{sync_ms} ms, for {for_ms} ms",
                machine(*host),
                self.up_to()
            ),
            Fault::FullDisk { host, for_ms } => {
                write!(f, "the disk of {} is full for {for_ms} ms", machine(*host))
            }
            Fault::WriteError { host, skip } => {
                write!(f, "a write of {} fails after {skip} good ones", machine(*host))
            }
            Fault::SyncError { host, skip } => {
                write!(f, "a sync of {} fails after {skip} good ones", machine(*host))
            }
            Fault::ReadError { host, skip } => {
                write!(f, "a read of {} fails after {skip} good ones", machine(*host))
            }
            Fault::MisdirectedWrite { host } => {
                write!(f, "a write of {} goes to another place", machine(*host))
            }
            Fault::BitFlip { host, .. } => write!(f, "a bit of {} turns over", machine(*host)),
            Fault::BlocksRot { host, .. } => write!(f, "a bit flips in each segment of {}", machine(*host)),
            Fault::Rot { host, in_log, .. } => {
                let place = if *in_log { "newest log" } else { "segments" };
                write!(f, "a bit of the {place} of {} turns over", machine(*host))
            }
            Fault::ClockRate { host, ppm, for_ms } => write!(
                f,
                "the clock of {} goes {} % wrong for {for_ms} ms",
                machine(*host),
                *ppm as f64 / 10_000.0
            ),
            Fault::ClockLeap { host, by_ms } => {
                write!(f, "the clock of {} leaps by {by_ms} ms", machine(*host))
            }
            Fault::Purge { host } => write!(f, "{} makes a checkpoint and drops its log", machine(*host)),
            Fault::Transfer { to } => write!(f, "leadership must go to {}", machine(*to)),
            Fault::Restart { host, down_ms } => {
                write!(f, "{} stops in good order, for {down_ms} ms", machine(*host))
            }
            Fault::Replace { host } => write!(f, "{} loses its disk and is replaced", machine(*host)),
            Fault::LoseLog { host } => write!(f, "the log of {} is gone, its store is not", machine(*host)),
            Fault::Grow => f.write_str("a member is added"),
            Fault::Shrink { host } => write!(f, "the member of {} is removed", machine(*host)),
            _ => self.of_sets(f),
        }
    }

    fn of_sets(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Scale { size } => write!(f, "the target size is {size}"),
            Fault::CancelScaleDown { within_ms, down_ms } => write!(
                f,
                "when a pod has drained its clients within {within_ms} ms, the leader dies for {down_ms} ms and the scale-down is cancelled"
            ),
            Fault::LosePod { ordinal, down_ms } => {
                write!(f, "pod {ordinal} loses its disk and is back after {down_ms} ms")
            }
            Fault::MovePod {
                ordinal,
                down_ms,
                stale_ms,
            } => write!(
                f,
                "pod {ordinal} moves to another machine within {down_ms} ms, others learn of it within {stale_ms} ms"
            ),
            Fault::Namesake {
                ordinal,
                is_cut,
                for_ms,
            } => {
                let seen = if *is_cut { "cut off" } else { "in sight of all" };
                write!(
                    f,
                    "pod {ordinal} is given up and runs on {seen} for {for_ms} ms, another one of its name starts empty"
                )
            }
            Fault::SwapVolumes { one, other, for_ms } => {
                write!(
                    f,
                    "pods {one} and {other} have each other's disks for {for_ms} ms"
                )
            }
            Fault::ApiDown { for_ms } => write!(f, "the API does not answer, for {for_ms} ms"),
            other => write!(f, "{other:?}"),
        }
    }
}

fn machine(number: usize) -> String {
    match number.checked_sub(LEADER) {
        None => format!("m{number}"),
        Some(0) => "the leader".to_owned(),
        Some(behind) => format!("the leader's {behind}. neighbour"),
    }
}

fn machines(group: u64) -> String {
    let inside = (0..u64::BITS as usize).filter(|number| group >> number & 1 == 1);
    let names: Vec<String> = inside.map(machine).collect();
    match names.as_slice() {
        [] => "no machine is".to_owned(),
        [one] => format!("{one} is"),
        all => format!("{} are", all.join(", ")),
    }
}

fn kept(loss: PowerLossMode) -> &'static str {
    match loss {
        PowerLossMode::DropUnsynced => "what was not synced is gone",
        PowerLossMode::KeepAll => "all that was written is there",
        PowerLossMode::Seeded(_) => "some of what was not synced is there",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_display_lists_machines() {
        let cut = |group| Fault::Partition {
            group,
            resets: false,
            for_ms: 700,
        };
        assert_eq!(
            cut(0b11000).to_string(),
            "m3, m4 are cut off from all others for 700 ms"
        );
        assert_eq!(
            cut(1 << LEADER).to_string(),
            "the leader is cut off from all others for 700 ms"
        );
    }
}
