//! Adds this member's request and resource statistics to the reports that consoles collect.

use super::frame;
use super::latency::LatencyWindow;
use crate::backend::{ApiBackend, Health};
use crate::context::ServiceContext;
use crate::proto::etcdserverpb::AlarmType;
use almadia_diagnosis::internal::MemberReport;
use almadia_diagnosis::metric_samples;
use almadia_metrics::MetricsWriter;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex, PoisonError};

/// Registers the statistics source, which is idle while no console is open.
pub(crate) fn offer<B: ApiBackend>(shared: &Arc<ServiceContext<B>>) {
    let (edge, recent) = (Arc::downgrade(shared), Mutex::new(LatencyWindow::default()));
    shared.backend.add_to_reports(Box::new(move || {
        let recent = &mut recent.lock().unwrap_or_else(PoisonError::into_inner);
        edge.upgrade()
            .map(|shared| figures(&shared, recent).to_string())
            .unwrap_or_default()
    }));
}

/// Reports on this member without running a test. The API layer's metrics are left out, because they are many.
pub(super) fn own_report<B: ApiBackend>(shared: &ServiceContext<B>) -> MemberReport {
    let mut metrics = MetricsWriter::default();
    shared.backend.write_metrics(&mut metrics);
    for source in &shared.config.sources.0 {
        source.write(&mut metrics);
    }
    MemberReport::from_samples(metric_samples(&metrics.into_text()))
}

fn figures<B: ApiBackend>(shared: &ServiceContext<B>, recent: &mut LatencyWindow) -> Value {
    let MemberReport { bytes, process, .. } = own_report(shared);
    let own = shared.backend.identity().member;
    let alarms: Vec<&str> = shared
        .backend
        .active_alarms()
        .iter()
        .filter(|alarm| alarm.member == own)
        .map(|alarm| AlarmType::try_from(alarm.kind).map_or("UNKNOWN", |kind| kind.as_str_name()))
        .collect();
    json!({
        "release": env!("CARGO_PKG_VERSION"),
        "alarms": alarms,
        "health": health(shared.backend.health()),
        "served": frame::served(shared, &recent.note(shared.metrics.latency())),
        "memory_bytes": bytes.resident_memory,
        "disk_free_bytes": bytes.data_volume_free,
        "cpu_seconds": process.cpu_seconds,
        "started_at": process.started_at,
        "certificate_ends_at": process.certificate_expiry.map(|(_, at)| at),
    })
}

fn health(health: Health) -> Value {
    json!({
        "problem": health.problem.map(|problem| problem.name()),
        "description": health.problem.map(|problem| problem.to_string()),
        "fails_readiness": !health.is_ready(),
        "sync_latency_ms": u64::try_from(health.sync_latency.as_millis()).unwrap_or(u64::MAX),
        "leader_priority": health.leader_priority,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::HealthProblem;

    #[test]
    fn report_includes_health_problem() {
        let mut stalled = Health::default();
        stalled.problem = Some(HealthProblem::DiskStalled);
        let report = health(stalled);
        assert_eq!(report["problem"], "disk_stalled");
        assert_eq!(report["fails_readiness"], true);
    }
}
