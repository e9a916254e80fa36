//! Removes free text from a bundle, because it may quote a key or a secret.

use almadia_proto::almadia_v1::{ClusterFacts, SymptomKind};

pub(super) fn remove_free_text(facts: &mut ClusterFacts) {
    for host in facts.members.iter_mut().filter_map(|member| member.host.as_mut()) {
        // A later release may have more kinds of free text.
        host.symptoms
            .retain(|symptom| symptom.kind() == SymptomKind::HandshakeFailed);
        if let Some(test) = host.restart_test.as_mut().filter(|test| !test.error.is_empty()) {
            test.error = "(hidden)".to_owned();
        }
    }
}
