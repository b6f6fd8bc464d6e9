//! The limits of delegation tokens. A client check compares the other rules with Kafka.

use super::*;
use crate::controller::ControllerError;
use crate::controller::tokens::{CreateToken, RemoveExpiredTokens, TOKENS_PER_OWNER_MAX};
use crate::record::DelegationToken;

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
    let tokens = &mut Arc::make_mut(&mut Arc::make_mut(&mut controller.image).access).tokens;
    for id in (2..TOKENS_PER_OWNER_MAX).map(|number| number.to_string()) {
        tokens
            .insert(id.clone(), Arc::new(DelegationToken { token_id: id.into(), ..model.clone() }));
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
