//! Tests the store of responses.

use acp_api::parts::{
    ANSWER_KEPT_MS, ANSWERS_PER_KEY_MAX, BeginOutcome, Fingerprint, IdempotencyStore, Refusal, Stage, StoredResponse,
    Ticket, full,
};
use acp_base::Uid;
use acp_io_daemon::wall_now;

fn kept(text: &str) -> StoredResponse {
    StoredResponse {
        status: 202,
        media_type: "application/json".into(),
        location: None,
        body: Some(text.into()),
        reason: String::new(),
    }
}

fn fingerprint(body: &str) -> Fingerprint {
    Fingerprint::new("POST", "/v1/systems", body.as_bytes())
}

const OWNER: Uid = Uid::from_u128(7);

#[tokio::test]
async fn request_is_started_only_once_across_restarts() {
    let folder = tempfile::tempdir().expect("a folder");
    let open = || IdempotencyStore::open(folder.path().join("answers")).expect("readable");
    let (answers, ticket) = (open(), Ticket::new(OWNER, "a"));
    assert_eq!(answers.begin(ticket, fingerprint("1")).await, Ok(BeginOutcome::Fresh));
    assert_eq!(answers.begin(ticket, fingerprint("1")).await, Err(Refusal::still_running()));
    assert_eq!(answers.begin(ticket, fingerprint("2")).await, Err(Refusal::other_request()));
    let died = open();
    assert_eq!(died.begin(ticket, fingerprint("1")).await, Err(Refusal::outcome_unknown()), "nobody knows");
    answers.end(ticket, kept("{}")).await;
    assert_eq!(answers.begin(ticket, fingerprint("1")).await, Ok(BeginOutcome::Answered(kept("{}"))));
    assert_eq!(open().begin(ticket, fingerprint("1")).await, Ok(BeginOutcome::Answered(kept("{}"))));
    assert_eq!(open().begin(ticket, fingerprint("2")).await, Err(Refusal::other_request()));
    let other = Ticket::new(Uid::from_u128(8), "a");
    assert_eq!(
        answers.begin(other, fingerprint("2")).await,
        Ok(BeginOutcome::Fresh),
        "another key's requests are its own"
    );
}

#[tokio::test]
async fn forgotten_request_can_be_retried() {
    let folder = tempfile::tempdir().expect("a folder");
    let answers = IdempotencyStore::open(folder.path().join("answers")).expect("readable");
    let ticket = Ticket::new(OWNER, "a");
    for _ in 0..2 {
        assert_eq!(answers.begin(ticket, fingerprint("1")).await, Ok(BeginOutcome::Fresh));
        answers.forget(ticket).await;
    }
    assert_eq!(std::fs::read_dir(folder.path().join("answers")).expect("a directory").count(), 0);
}

#[tokio::test]
async fn stored_responses_are_limited_per_key_and_expire() {
    let folder = tempfile::tempdir().expect("a folder");
    let directory = folder.path().join("answers");
    let answers = IdempotencyStore::open(directory.clone()).expect("readable");
    let now = wall_now().0;
    for number in 0..ANSWERS_PER_KEY_MAX {
        let ticket = Ticket::new(OWNER, &number.to_string());
        assert_eq!(answers.admit(ticket, fingerprint("1"), now), Ok(Stage::Running));
    }
    assert_eq!(answers.admit(Ticket::new(OWNER, "more"), fingerprint("1"), now), Err(full().into()));
    assert_eq!(answers.admit(Ticket::new(Uid::from_u128(8), "more"), fingerprint("1"), now), Ok(Stage::Running));
    for remembered in answers.index.lock().requests.values_mut() {
        remembered.stage = Stage::Answered;
    }
    let later = now + ANSWER_KEPT_MS;
    assert_eq!(answers.admit(Ticket::new(OWNER, "more"), fingerprint("1"), later), Ok(Stage::Running));
    assert_eq!(answers.index.lock().requests.len(), 1, "the others are over");
}

#[tokio::test]
async fn response_stored_without_a_body_is_not_replayed() {
    let folder = tempfile::tempdir().expect("a folder");
    let answers = IdempotencyStore::open(folder.path().join("answers")).expect("readable");
    let ticket = Ticket::new(OWNER, "a");
    answers.begin(ticket, fingerprint("1")).await.expect("fresh");
    answers.end(ticket, StoredResponse { body: None, reason: "it was a secret".into(), ..kept("") }).await;
    let refusal = answers.begin(ticket, fingerprint("1")).await.expect_err("it cannot be said again");
    assert_eq!(refusal, Refusal::answer_not_kept("it was a secret"));
}
