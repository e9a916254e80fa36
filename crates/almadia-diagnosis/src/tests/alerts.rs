//! Tests that every alert has a counterpart, also those that no member's metric raises.

use super::*;

/// The manual links the kinds of findings to the runbooks of their alerts.
#[test]
fn every_alert_has_a_rule() {
    let files = std::fs::read_dir("src/rules").unwrap();
    let rules = String::from_iter(files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap()));
    let alerts = Vec::from_iter(
        ALERTS
            .lines()
            .filter_map(|line| line.trim().strip_prefix("- alert: ")),
    );
    assert!(!alerts.is_empty());
    for alert in alerts {
        let link = format!("#{})", alert.to_lowercase());
        let row = MANUAL
            .lines()
            .find(|line| line.starts_with('|') && line.contains(&link));
        let kind = row.and_then(|row| row.split('`').nth(1));
        assert!(
            kind.is_some_and(|kind| rules.contains(&format!("\"{kind}\""))),
            "{alert}"
        );
    }
}

#[test]
fn continuous_backup_is_judged_by_its_metrics() {
    assert!(ALERTS.contains(&format!("lag_seconds{{job!=\"\"}}) > {BACKUP_LAG_SECONDS}\n")));
    for (samples, expected) in [
        ("", "archive_stopped"),
        ("@lag_seconds 60;@full 0;@gaps_total 0", ""),
        ("@lag_seconds 61;@full 1", "archive_full archive_lagging"),
        ("@lag_seconds 1;@gaps_total 1", "archive_gap?"),
        ("@lag_seconds 1;@shortened_total 1", "archive_shortened?"),
    ] {
        let (mut facts, metrics) = (healthy(), scrape(&samples.replace('@', "almadia_backup_follow_")));
        facts.backup_job = Some(message!(MemberFacts { metrics }));
        check(&facts, expected, "abc");
    }
}

#[test]
fn voters_share_a_machine_by_mistake_unless_they_use_loopback() {
    let mut facts = healthy();
    for (at, id) in ["one", "other", "one"].into_iter().enumerate() {
        check(&facts, "", "abc");
        host(&mut facts, at).boot_id = id.to_owned();
    }
    check(&facts, "members_on_one_host?", "abc");
    facts.members[0].member.as_mut().unwrap().peer_ur_ls = vec!["http://127.0.0.1:2".to_owned()];
    check(&facts, "", "abc");
}
