//! The limits and the removal of delegation tokens. A client check compares the other rules with Kafka.

use super::*;
use crate::controller::ControllerError;
use crate::controller::scram::AlterScramCredentials;
use crate::controller::tokens::{CreateToken, RemoveExpiredTokens, TOKENS_PER_OWNER_MAX};
use crate::record::{DelegationToken, RemoveUserScramCredential, UserScramCredential};

fn token_for(owner: &str, period_ms: i64) -> Box<CreateToken> {
    let (owner, requester) = (owner.to_owned(), owner.to_owned());
    Box::new(CreateToken { owner, requester, renewers: vec![], period_ms, lifetime_ms: i64::MAX })
}

#[test]
fn only_expired_tokens_are_removed() {
    let mut host = Harness::new();
    host.call(token_for("User:a", -1)).unwrap();
    let valid = host.call(token_for("User:a", i64::MAX)).unwrap();
    assert_eq!([host.call(RemoveExpiredTokens), host.call(RemoveExpiredTokens)], [1, 0]);
    assert_eq!(Vec::from_iter(host.image.access.tokens.keys()), [valid.token_id.as_str()]);
}

#[test]
fn owner_cannot_fill_the_metadata() {
    let mut host = Harness::new();
    let long = host.call(token_for(&"a".repeat(3000), 1));
    assert!(matches!(long, Err(ControllerError::InvalidRequest(_))));

    let model = *host.call(token_for("User:a", 1)).unwrap();
    host.call(token_for("User:a", -1)).unwrap();
    let mut controller = host.controller;
    let access = Arc::make_mut(&mut Arc::make_mut(&mut controller.image).access);
    for id in (2..TOKENS_PER_OWNER_MAX).map(|number| number.to_string()) {
        access.set_token(DelegationToken { token_id: id.into(), ..model.clone() });
    }
    let mut ids = (1..).map(|number: u128| number << 100);
    let mut records = |owner| {
        controller
            .call(50, token_for(owner, 1).into_call(), &mut || ids.next().unwrap())
            .records
            .len()
    };
    assert_eq!(records("User:a"), 2, "the new token replaces the expired one");
    assert_eq!([records("User:a"), records("User:b")], [0, 1]);
}

#[test]
fn tokens_end_with_the_last_credential_of_their_owner_or_requester() {
    let mut host = Harness::new();
    let set = |mechanism, iterations| {
        let credential =
            UserScramCredential { name: "a".into(), mechanism, iterations, ..Default::default() };
        AlterScramCredentials { deletions: vec![], upsertions: vec![credential] }
    };
    let delete = |name: &str, mechanism| AlterScramCredentials {
        deletions: vec![RemoveUserScramCredential { name: name.into(), mechanism }],
        upsertions: vec![],
    };
    host.call(set(1, 4096));
    for (owner, requester) in [("a", "a"), ("a", "ab"), ("ab", "a"), ("ab", "ab")] {
        let (token, requester) =
            (token_for(&format!("User:{owner}"), 1), format!("User:{requester}"));
        host.call(Box::new(CreateToken { requester, ..*token })).unwrap();
    }
    // The user `ab` logs in with another mechanism, so there is nothing to delete.
    for change in [set(1, 8192), set(2, 4096), delete("a", 1), delete("ab", 1)] {
        host.call(change);
        assert_eq!(host.image.access.tokens.len(), 4);
    }
    host.call(delete("a", 2));
    let left = host
        .image
        .access
        .tokens
        .values()
        .map(|it| [&it.owner, &it.requester].map(|it| it.as_str()));
    assert_eq!(Vec::from_iter(left), [["User:ab"; 2]]);
}
