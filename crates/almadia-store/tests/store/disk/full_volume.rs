//! Tests the predicted size of tombstones, and checkpoints on a volume without space for them.

use super::common::{Member, delete, delete_all, open, put, small, state_of};
use almadia_disk::{Disk, PowerLossMode};
use almadia_store::disk::Options;
use almadia_test_support::TestRng;

#[test]
fn predicted_size_of_tombstones_follows_their_compression() {
    for (random_bytes, padding_bytes) in [(500, 0), (10, 490), (10, 0)] {
        let (mut member, mut rng) = (Member::new(Options::deterministic()), TestRng::new(1));
        member.disk.set_capacity(1 << 20);
        for _ in 0..500 {
            member.apply(put(
                &(rng.text(random_bytes) + &"x".repeat(padding_bytes)),
                b"value",
            ));
        }
        member.checkpoint().unwrap();
        member.restart();
        member.disk_store.set_headroom_bytes(1 << 20);
        member.collect_garbage();
        member.apply(delete_all());
        let view = member.view();
        let predicted = view.disk_demand().deletion_bytes;
        let written = member.disk_store.checkpoint(&view).unwrap().bytes_written;
        assert!(
            predicted.abs_diff(written) < written / 20,
            "predicted {predicted}, wrote {written}"
        );
        assert_eq!(view.disk_demand().deletion_bytes, 0);
    }
}

/// Some segments stay whole, one keeps a single key, and the others are dead. No crash brings a deleted key back.
#[test]
fn checkpoint_drops_dead_values_instead_of_writing_their_tombstones() {
    let (mut member, mut rng) = (Member::new(small()), TestRng::new(1));
    let keys = Vec::from_iter((0..100).map(|_| rng.text(400)));
    for key in &keys {
        member.apply(put(key, b""));
    }
    member.apply(delete(&keys[0]));
    let before = member.checkpoint().unwrap();
    let space = member.disk.space().unwrap();
    member
        .disk
        .set_capacity(space.total_bytes - space.free_bytes + 8000);
    for key in keys[30..].iter().filter(|key| **key != keys[62]) {
        member.apply(delete(key));
    }
    assert!(member.checkpoint().unwrap_err().is_no_space());

    member.compact(member.state_revision());
    member.disk.start_recording();
    let after = member.checkpoint().unwrap();
    let recording = member.disk.recording().unwrap();
    for step in 0..recording.steps() {
        let image = recording.image_at_step(step, PowerLossMode::Seeded(step as u64));
        let found = state_of(&open(&image, small()).unwrap().1.publish());
        assert!(found == before || found == after, "step {step}");
    }
    assert_eq!(member.restart(), after);
    let view = member.view();
    let last = Vec::from_iter(view.records_at([(view.compacted(), 0)]));
    assert!(
        last[0].is_tombstone(),
        "a watch may start at the compacted revision"
    );
}
