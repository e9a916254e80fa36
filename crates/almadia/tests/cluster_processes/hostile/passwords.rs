//! Tests the throttling of password guesses, each of which requires an expensive hash.
//!
//! Only a few guesses are verified. The rest are rejected without hashing.

use super::{MIB, MemberUnderAttack, sized};
use almadia_etcd::proto::etcdserverpb::AuthenticateRequest;
use almadia_etcd::proto::etcdserverpb::auth_client::AuthClient;
use std::time::Instant;
use tokio::task::JoinSet;
use tonic::Code;
use tonic::transport::Channel;

/// Password checks allowed per minute for each user and address: the default of `--max-failed-logins`.
const LOOKED_AT_PER_MINUTE: f64 = 10.0;

/// Maximum memory for the attackers' connections and the hashing threads.
const GUESSERS_BYTES: u64 = 32 * MIB;

/// The results of one attacker's guesses.
#[derive(Default)]
struct GuessResults {
    looked_at: usize,
    refused: usize,
}

/// At etcd's bcrypt cost of 10, other clients must be served, and the number of checked guesses must be limited
/// regardless of the number of attackers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn password_guessing_is_throttled() {
    let victim = MemberUnderAttack::with(&["--bcrypt-cost", "10"])
        .await
        .with_users()
        .await;
    let (guessers, refusals) = sized((16, 100), (64, 2_000));
    let mut channels = Vec::new();
    for _ in 0..guessers {
        channels.push(victim.client().await.channel());
    }
    let began = Instant::now();
    let attack = async {
        let mut guessing = JoinSet::new();
        for (guesser, channel) in channels.into_iter().enumerate() {
            guessing.spawn(async move { guess_until_refused(guesser, channel, refusals).await });
        }
        let all = guessing.join_all().await;
        all.iter().fold(GuessResults::default(), |sum, one| GuessResults {
            looked_at: sum.looked_at + one.looked_at,
            refused: sum.refused + one.refused,
        })
    };
    let what = format!("{guessers} clients that guess a password");
    let (_, guessed) = victim
        .watched(&what, GUESSERS_BYTES, Instant::now(), attack)
        .await;
    println!(
        "{} guesses looked at, {} refused",
        guessed.looked_at, guessed.refused
    );
    let minutes = began.elapsed().as_secs_f64() / 60.0;
    let looked_at_max = LOOKED_AT_PER_MINUTE * (1.0 + minutes);
    assert!(
        guessed.looked_at as f64 <= looked_at_max,
        "{} guesses were looked at, {looked_at_max:.0} may be",
        guessed.looked_at
    );
    assert_eq!(guessed.refused, guessers * refusals);
    let counted = victim.gauge("almadia_logins_refused_total ").await;
    assert_eq!(counted, guessed.refused as f64);
}

/// Sends wrong passwords until `refusals` attempts have been rejected.
async fn guess_until_refused(guesser: usize, channel: Channel, refusals: usize) -> GuessResults {
    let (mut auth, mut guessed) = (AuthClient::new(channel), GuessResults::default());
    while guessed.refused < refusals {
        let login = AuthenticateRequest {
            name: "root".to_owned(),
            password: format!("guess {guesser} {}", guessed.looked_at),
        };
        let refused = auth.authenticate(login).await.expect_err("it is wrong");
        match refused.code() {
            Code::InvalidArgument => guessed.looked_at += 1,
            // It waited for a processor until its time limit, so the password was not checked.
            Code::Unavailable if refused.message().ends_with("request timed out") => {}
            Code::ResourceExhausted => {
                assert!(refused.message().contains("--max-failed-logins"), "{refused}");
                guessed.refused += 1;
            }
            _ => panic!("{refused}"),
        }
    }
    guessed
}
