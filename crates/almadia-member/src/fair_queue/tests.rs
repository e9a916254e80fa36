//! Tests the order of service, and that no item is lost or starved.

use super::*;
use Priority::{High, Low, Normal};
use proptest::prelude::*;

const KIB: u64 = 1024;

/// A request of a closed-loop client, which is requeued as soon as it is served.
type Request = (Priority, ClientId, u64);

fn client(user: u64, connection: u64) -> ClientId {
    ClientId { user, connection }
}

fn push(queue: &mut FairQueue<Request>, request: Request) {
    queue.push(request.0, request.1, request.2, request);
}

fn queue_of(requests: impl IntoIterator<Item = Request>) -> FairQueue<Request> {
    let mut queue = FairQueue::new(0);
    requests.into_iter().for_each(|request| push(&mut queue, request));
    queue
}

/// Serves `count` items in a closed loop, and returns the percentage of the bytes that `is_counted` selects.
fn share(queue: &mut FairQueue<Request>, count: usize, is_counted: impl Fn(&Request) -> bool) -> u64 {
    let (mut counted, mut total) = (0, 0);
    for _ in 0..count {
        let request = queue.pop().unwrap();
        total += request.2;
        counted += if is_counted(&request) { request.2 } else { 0 };
        push(queue, request);
    }
    (counted * 200 / total).div_ceil(2)
}

#[test]
fn small_item_is_served_before_bulk_backlog() {
    let floods: [fn(u64) -> ClientId; 4] = [
        |number| client(0, number % 4),
        |number| client(0, number),
        |number| client(number + 1, 0),
        |_| client(0, 9999),
    ];
    for flood in floods {
        let mut queue = queue_of((0..2000).map(|number| (Normal, flood(number), 16 * KIB)));
        for _ in 0..30 {
            share(&mut queue, 97, |_| true);
            let small = (Normal, client(0, 9999), KIB);
            (0..5).for_each(|_| push(&mut queue, small));
            assert!(queue.find(|_, _| true).unwrap().is_sparse);
            assert_eq!([(); 5].map(|()| queue.pop()), [Some(small); 5]);
        }
    }
}

#[test]
fn users_get_equal_shares_regardless_of_connections_and_sizes() {
    let many = (0..200).map(|connection| (Normal, client(1, connection), 16 * KIB));
    let mut queue = queue_of(many.chain([(Normal, client(2, 0), 5 * KIB); 100]));
    let percent = share(&mut queue, 4000, |request| request.1.user == 2);
    assert!((48..=52).contains(&percent), "{percent}");
}

#[test]
fn connections_get_equal_shares_regardless_of_backlog() {
    let deep = [(Normal, client(1, 1), 16 * KIB); 500];
    let mut queue = queue_of(deep.into_iter().chain([(Normal, client(1, 2), 8 * KIB); 40]));
    let percent = share(&mut queue, 3000, |request| request.1.connection == 2);
    assert!((48..=52).contains(&percent), "{percent}");
}

#[test]
fn adjacent_priorities_share_bandwidth_eight_to_one() {
    for (higher, lower) in [(High, Normal), (Normal, Low)] {
        let flood = |priority| [(priority, client(1, 1), 16 * KIB); 100];
        let mut queue = queue_of(flood(lower).into_iter().chain(flood(higher)));
        assert_eq!(queue.pop().unwrap().0, higher);
        let percent = share(&mut queue, 4000, |request| request.0 == lower);
        assert!((10..=12).contains(&percent), "{percent}");
    }
}

#[test]
fn sparse_flows_get_at_most_half_of_bandwidth() {
    let bulk = [(Normal, client(0, 0), 64 * KIB); 100];
    let sparse = (1..=5).map(|connection| (Normal, client(0, connection), KIB));
    let mut queue = queue_of(bulk.into_iter().chain(sparse));
    let percent = share(&mut queue, 10_000, |request| request.1.connection == 0);
    assert!((48..=52).contains(&percent), "{percent}");
}

#[test]
fn heaviest_connection_of_the_heaviest_user_is_shed() {
    let spread = (0..10).map(|connection| (Normal, client(1, connection), KIB));
    let others = [(Normal, client(2, 0), 8 * KIB), (Normal, client(1, 3), 2 * KIB)];
    let mut queue = queue_of(spread.chain(others));
    assert_eq!(queue.heaviest(), Some(client(1, 3)));
    assert_eq!(queue.shed(), Some(others[1]));
    assert!(queue.contains(Normal, client(1, 3)) && !queue.contains(Normal, client(2, 3)));
}

fn requests() -> impl Strategy<Value = Request> {
    let priority = prop::sample::select(vec![High, Normal, Low]);
    let cost = prop::sample::select(vec![300, 4 * KIB, 16 * KIB, 100 * KIB]);
    (priority, (0..3_u64, 0..3_u64), cost)
        .prop_map(|(priority, (user, connection), cost)| (priority, client(user, connection), cost))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Compares the queue with a model that lists the items in arrival order.
    #[test]
    fn items_are_dequeued_once_and_in_flow_order(
        steps in prop::collection::vec((0..6_u8, requests()), 0..200),
    ) {
        let (mut queue, mut model) = (FairQueue::new(KIB), Vec::<(Request, usize)>::new());
        for (number, (step, request)) in steps.into_iter().enumerate() {
            let (priority, client, cost) = request;
            let removed = match step {
                0 => queue.pop(),
                1 => queue.shed(),
                2 => queue.withdraw(priority, client, cost, |(other, _)| *other == request),
                _ => {
                    queue.push(priority, client, cost, (request, number));
                    model.push((request, number));
                    None
                }
            };
            if let Some(item) = removed {
                let position = model.iter().position(|other| *other == item).unwrap();
                prop_assert!(step == 1 || model[..position].iter().all(|other| other.0 != item.0));
                model.remove(position);
            } else if step < 3 {
                prop_assert!(model.iter().all(|other| step == 2 && other.0 != request));
            }
            let costs = || model.iter().map(|(request, _)| request.2);
            let expected = (model.len(), costs().sum(), costs().map(|cost| cost.max(KIB)).sum());
            prop_assert_eq!((queue.len(), queue.cost(), queue.weight()), expected);
        }
        prop_assert_eq!(std::iter::from_fn(|| queue.pop()).count(), model.len());
        prop_assert!(queue.root.flows.is_empty() && queue.root.turns.is_empty() && queue.root.weights.is_empty());
    }

    #[test]
    fn no_item_starves(others in prop::collection::vec(requests(), 1..20), priority in prop::sample::select(vec![High, Normal, Low])) {
        let mut queue = queue_of(others);
        let waiting = (priority, client(7, 7), 16 * KIB);
        push(&mut queue, waiting);
        let mut passed_bytes = 0;
        while let Some(request) = queue.pop().filter(|request| *request != waiting) {
            passed_bytes += request.2;
            prop_assert!(passed_bytes < 1024 * 1024 * KIB);
            push(&mut queue, request);
        }
    }
}
