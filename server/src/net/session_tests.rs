//! Tests of framing (split, merged, truncated, oversized and invalid frames) and of the order of responses.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;

use millrace_formats::codec::Frame;
use proptest::prelude::*;

use super::*;
use crate::protocol::ApiKey;

const PRODUCE: ApiKey = ApiKey::Produce;

/// A frame of `len` bytes, at least 2, that starts with the API key.
fn frame(api: ApiKey, len: usize) -> Vec<u8> {
    let mut body = api.code().to_be_bytes().to_vec();
    body.resize(len, 7);
    let mut frame = u32::try_from(len).unwrap().to_be_bytes().to_vec();
    frame.append(&mut body);
    frame
}

fn is_begin(next: &NextStep) -> bool {
    matches!(next, NextStep::Begin { .. })
}

/// Creates responses that complete on demand. Each response consists of the number of its request.
struct FakeHandler {
    is_complete: Rc<RefCell<Vec<bool>>>,
    polls: Rc<Cell<usize>>,
}

impl FakeHandler {
    fn new(count: usize) -> Self {
        Self { is_complete: Rc::new(RefCell::new(vec![false; count])), polls: Rc::default() }
    }

    fn response(&self, number: usize) -> ResponseFuture {
        let (is_complete, polls) = (Rc::clone(&self.is_complete), Rc::clone(&self.polls));
        Box::pin(poll_fn(move |_| {
            polls.set(polls.get() + 1);
            if is_complete.borrow()[number] {
                let parts = vec![Bytes::from(vec![u8::try_from(number).unwrap()])];
                Poll::Ready(Outcome::Response(Frame { parts, len: 1 }))
            } else {
                Poll::Pending
            }
        }))
    }

    fn complete(&self, number: usize) {
        self.is_complete.borrow_mut()[number] = true;
    }
}

fn responses(session: &mut Session) -> Option<Vec<u8>> {
    let mut cx = Context::from_waker(Waker::noop());
    match session.poll_responses(&mut cx, 1000) {
        Poll::Ready(responses) => Some(responses.parts.concat()),
        Poll::Pending => None,
    }
}

#[test]
fn framing_does_not_depend_on_how_bytes_arrive() {
    let mut sent = Vec::new();
    for len in [2, 100, 3, 50] {
        sent.extend(frame(PRODUCE, len));
    }
    for step in [1, 2, 3, 7, 60, sent.len()] {
        let mut session = Session::new(1000);
        let mut lens = Vec::new();
        for chunk in sent.chunks(step) {
            session.receive(chunk);
            while let NextStep::Begin { frame, is_pipelined } = session.next_step().unwrap() {
                assert!(is_pipelined);
                lens.push(frame.len());
            }
        }
        assert_eq!(lens, [2, 100, 3, 50], "in steps of {step}");
        assert!(!session.has_partial_frame());
    }
}

#[test]
fn invalid_frames_are_rejected_after_four_bytes() {
    let too_large = FrameError::TooLarge { size: 1001, size_max: 1000 };
    for (bytes, error) in [
        (&[0xff, 0xff, 0xff, 0xff][..], SessionError::Frame(FrameError::Negative(-1))),
        (&[0, 0, 3, 0xe9], SessionError::Frame(too_large)),
        (&[0x16, 0x03, 0x01, 0x02], SessionError::Tls),
        (b"GET ", SessionError::Http),
        (b"POST", SessionError::Http),
    ] {
        let mut session = Session::new(1000);
        session.receive(&bytes[..3]);
        assert_eq!(session.next_step(), Ok(NextStep::Receive));
        session.receive(&bytes[3..]);
        assert_eq!(session.next_step(), Err(error), "{bytes:?}");
    }
    // After the first request, the same bytes are a valid size.
    let mut session = Session::new(usize::MAX);
    session.receive(&frame(PRODUCE, 2));
    assert!(is_begin(&session.next_step().unwrap()));
    session.receive(b"GET ");
    assert!(matches!(session.next_step(), Ok(NextStep::ReceiveDirect { .. })));
}

#[test]
fn previous_frame_justifies_a_buffer_of_limited_size() {
    for (previous, capacity) in
        [(100, FRAME_INITIAL_BYTES), (200_000, 400_000), (4 << 20, RECEIVE_BYTES)]
    {
        let mut session = Session::new(100 << 20);
        session.receive(&frame(PRODUCE, previous - SIZE_BYTES));
        assert!(is_begin(&session.next_step().unwrap()));
        assert_eq!(session.capacity_for(100 << 20, 0), capacity);
    }
}

#[test]
fn buffer_of_a_large_frame_grows_with_the_received_bytes() {
    let frame_bytes = 100 << 20;
    let mut session = Session::new(frame_bytes);
    session.receive(&u32::try_from(frame_bytes).unwrap().to_be_bytes());
    let mut received = 4;
    while let NextStep::ReceiveDirect { frame_bytes } = session.next_step().unwrap() {
        let capacity = session.capacity_for(frame_bytes, 0);
        assert!(
            capacity <= (received * FRAME_GROWTH_FACTOR).max(FRAME_INITIAL_BYTES),
            "{received}"
        );
        // Unread bytes in the kernel count as received.
        let with_unread = session.capacity_for(frame_bytes, 100_000);
        assert_eq!(
            with_unread,
            frame_bytes.min((received + 100_000) * FRAME_GROWTH_FACTOR),
            "{received}"
        );
        assert_eq!(session.capacity_for(frame_bytes, usize::MAX), frame_bytes);
        let (mut buffer, count) = session.take_buffer(capacity);
        assert!(buffer.capacity() <= capacity.max(received) && count > 0);
        assert!(count <= buffer.capacity() - buffer.len());
        buffer.extend_from_slice(&vec![0; count]);
        received += count;
        session.return_buffer(buffer);
    }
    assert_eq!(received, frame_bytes + 4, "also the last bytes are received directly");
    assert!(!session.has_partial_frame(), "the last step has begun the request");
}

#[test]
fn only_the_start_of_a_frame_is_received_after_a_large_one() {
    let mut session = Session::new(usize::MAX);
    for len in [FRAME_INITIAL_BYTES + 1, 10, FRAME_INITIAL_BYTES, FRAME_INITIAL_BYTES + 1] {
        session.receive(&frame(PRODUCE, len));
        assert!(is_begin(&session.next_step().unwrap()));
        let is_large = len > FRAME_INITIAL_BYTES;
        assert_eq!(session.receive_bytes_max(false) == LARGE_FRAME_START_BYTES, is_large, "{len}");
    }
    session.receive(&frame(PRODUCE, 10)[..5]);
    assert_eq!(session.receive_bytes_max(false), u32::MAX, "the size of the frame is known");
}

#[test]
fn only_produce_requests_are_pipelined() {
    let handler = FakeHandler::new(4);
    let mut session = Session::new(1000);
    for api in [PRODUCE, PRODUCE, ApiKey::Metadata, PRODUCE] {
        session.receive(&frame(api, 10));
    }
    for number in 0..2 {
        let next = session.next_step().unwrap();
        assert!(is_begin(&next), "{next:?}");
        session.push(handler.response(number), 10, true);
    }
    assert_eq!(session.next_step(), Ok(NextStep::Wait), "Metadata waits for both Produce requests");
    handler.complete(1);
    assert_eq!(responses(&mut session), None, "the first request has not completed");
    handler.complete(0);
    assert_eq!(responses(&mut session), Some(vec![0, 1]), "one send for both");
    assert!(is_begin(&session.next_step().unwrap()));
    session.push(handler.response(2), 10, false);
    assert_eq!(session.next_step(), Ok(NextStep::Wait), "Produce waits for Metadata");
    handler.complete(2);
    assert_eq!(responses(&mut session), Some(vec![2]));
    assert!(is_begin(&session.next_step().unwrap()));
    assert!(session.is_idle());
}

#[test]
fn requests_in_progress_are_limited() {
    let handler = FakeHandler::new(PIPELINED_REQUESTS_MAX + 1);
    let mut session = Session::new(usize::MAX);
    for number in 0..=PIPELINED_REQUESTS_MAX {
        session.receive(&frame(PRODUCE, 10));
        let can_start = number < PIPELINED_REQUESTS_MAX;
        let next = session.next_step().unwrap();
        assert_eq!(is_begin(&next), can_start, "{number}");
        if can_start {
            session.push(handler.response(number), 10, true);
        }
    }
    handler.complete(0);
    assert_eq!(responses(&mut session), Some(vec![0]));
    assert!(is_begin(&session.next_step().unwrap()));
    session.push(handler.response(1), PIPELINED_BYTES_MAX, true);
    handler.complete(1);
    assert!(responses(&mut session).is_some());
    session.receive(&frame(PRODUCE, 10));
    assert_eq!(session.next_step(), Ok(NextStep::Wait), "their total size is limited too");
}

#[test]
fn requests_without_response_and_fatal_errors_keep_their_order() {
    let handler = FakeHandler::new(2);
    let mut session = Session::new(1000);
    session.push(handler.response(0), 1, true);
    session.push(Box::pin(std::future::ready(Outcome::NoResponse)), 1, true);
    let error = RequestError::UnacknowledgedProduce("x".to_owned());
    session.push(Box::pin(std::future::ready(Outcome::Close(error.clone()))), 1, true);
    session.push(handler.response(1), 1, true);
    handler.complete(0);
    handler.complete(1);
    let mut cx = Context::from_waker(Waker::noop());
    let Poll::Ready(responses) = session.poll_responses(&mut cx, 1000) else { panic!("ready") };
    assert_eq!((responses.parts.concat(), responses.request_bytes), (vec![0], 3));
    assert_eq!(responses.fatal_error, Some(error));
}

proptest! {
    #[test]
    fn responses_keep_the_order_of_requests(
        completed in proptest::sample::subsequence((0..20_usize).collect::<Vec<_>>(), 20),
        order in Just((0..20_usize).collect::<Vec<_>>()).prop_shuffle(),
    ) {
        let handler = FakeHandler::new(20);
        let mut session = Session::new(1000);
        for number in 0..20 {
            session.push(handler.response(number), 1, true);
        }
        let mut got = Vec::new();
        for number in order {
            if completed.contains(&number) {
                handler.complete(number);
            }
            got.extend(responses(&mut session).unwrap_or_default());
        }
        let expected: Vec<_> = (0..20).collect();
        prop_assert_eq!(got, expected);
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes: Vec<u8>, steps in proptest::collection::vec(1..50_usize, 1..20)) {
        let mut session = Session::new(100_000);
        let mut at = 0;
        for step in steps {
            let end = (at + step).min(bytes.len());
            session.receive(&bytes[at..end]);
            at = end;
            while let Ok(NextStep::Begin { .. }) = session.next_step() {}
        }
    }
}

#[test]
fn crowded_connection_receives_little_beyond_a_small_frame() {
    for (len, expected) in
        [(100, CROWDED_RECEIVE_BYTES), (9_001, 9_000), (1 << 20, DIRECT_RECEIVE_BYTES)]
    {
        let mut session = Session::new(usize::MAX);
        assert_eq!(session.receive_bytes_max(true) as usize, CROWDED_RECEIVE_BYTES);
        session.receive(&frame(PRODUCE, len)[..5]);
        assert_eq!(session.receive_bytes_max(true) as usize, expected);
    }
}
