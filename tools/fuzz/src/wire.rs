//! Targets for network input: frames that arrive in pieces, requests, and responses as a client
//! decodes them.

use bytes::{BufMut, Bytes, BytesMut};
use millrace::for_each_request;
use millrace::net::session::{NextStep, Session};
use millrace_base::limits::TOPIC_NAME_CHARS_MAX;
use millrace_client::consumer_protocol::{decode_assignment, encode_assignment};
use millrace_client::partition::NamedPartition;
use millrace_formats::codec::{EncodeError, Message, Reader, Sampler};
use millrace_protocol::frame::{SIZE_BYTES, frame_size, request_frame};
use millrace_protocol::header::get_response_header;
use millrace_protocol::messages::Request;
use millrace_protocol::{ApiKey, RequestHeader};

use crate::{Target, split_flags};

/// Maximum size of accepted frames in bytes.
const FRAME_BYTES_MAX: usize = 1024 * 1024;
/// Number of sample messages per API version used as seeds.
const SAMPLES_PER_VERSION: u64 = 2;

/// Splits a byte stream that arrives in pieces into frames.
pub const FRAMES: Target = Target {
    name: "frames",
    seeds: frame_seeds,
    run: fuzz_frames,
    // A session keeps the received bytes and reserves memory for the announced size.
    memory_bytes_max: |input| 16 * input + 1024 * 1024,
};

/// Decodes request headers and bodies of all APIs and versions.
pub const REQUESTS: Target = Target {
    name: "requests",
    seeds: request_seeds,
    run: fuzz_requests,
    // A request is decoded, encoded and decoded again.
    memory_bytes_max: |input| 16 * input + 256 * 1024,
};

/// Decodes responses, as the benchmark's client does.
pub const RESPONSES: Target = Target {
    name: "answers",
    seeds: response_seeds,
    run: fuzz_responses,
    memory_bytes_max: |input| 40 * input + 256 * 1024,
};

/// Decodes what the leader of a classic group has assigned, as the console and the commands do.
pub const ASSIGNMENTS: Target = Target {
    name: "assignments",
    seeds: assignment_seeds,
    run: fuzz_assignments,
    // Each index of four bytes gets a copy of its topic's name, twice.
    memory_bytes_max: |input| 200 * input + 256 * 1024,
};

fn assignment_seeds() -> Vec<Vec<u8>> {
    let seed = |(name_bytes, partitions)| {
        let name = "t".repeat(name_bytes);
        let assigned = Vec::from_iter((0..partitions).map(|it| NamedPartition::new(&name, it)));
        encode_assignment(&assigned).to_vec()
    };
    [(1, 0), (6, 3), (TOPIC_NAME_CHARS_MAX, 100), (4_000, 1_000)].map(seed).into()
}

fn fuzz_assignments(input: &[u8]) {
    let Ok(mut assigned) = decode_assignment(Bytes::copy_from_slice(input)) else { return };
    assigned.sort_unstable();
    assert_eq!(decode_assignment(encode_assignment(&assigned)), Ok(assigned));
}

/// Splits `stream` by the frame sizes alone. The flag tells whether an invalid size ends the
/// stream.
fn split_frames(stream: &[u8]) -> (Vec<&[u8]>, bool) {
    let (mut frames, mut rest) = (Vec::new(), stream);
    while let Some((prefix, behind)) = rest.split_first_chunk::<SIZE_BYTES>() {
        let Ok(size) = frame_size(*prefix, FRAME_BYTES_MAX) else { return (frames, true) };
        let Some((frame, behind)) = behind.split_at_checked(size) else { break };
        frames.push(frame);
        rest = behind;
    }
    (frames, false)
}

/// Returns the frames that a session finds in a stream that arrives in pieces of `piece` bytes, and
/// whether it rejects the stream.
fn receive_frames(stream: &[u8], piece: usize) -> (Vec<Bytes>, bool) {
    let mut session = Session::new(FRAME_BYTES_MAX);
    let (mut frames, mut rest) = (Vec::new(), stream);
    loop {
        match session.next_step() {
            Err(_) => return (frames, true),
            Ok(NextStep::Begin { frame, .. }) => frames.push(frame),
            Ok(_) if rest.is_empty() => return (frames, false),
            Ok(NextStep::ReceiveDirect { frame_bytes }) => {
                let capacity = session.capacity_for(frame_bytes, rest.len());
                let (mut memory, _) = session.take_buffer(capacity);
                assert!(memory.capacity() >= capacity.min(FRAME_BYTES_MAX));
                let room = capacity.saturating_sub(memory.len());
                let (now, later) = rest.split_at(piece.min(room).min(rest.len()));
                memory.put_slice(now);
                session.return_buffer(memory);
                rest = later;
            }
            Ok(NextStep::Receive) => {
                let (now, later) = rest.split_at(piece.min(rest.len()));
                session.receive(now);
                rest = later;
            }
            Ok(NextStep::Wait) => panic!("the session waits without a request in flight"),
        }
    }
}

fn fuzz_frames(input: &[u8]) {
    let (first, stream) = split_flags(input);
    let piece = 1 + usize::from(first) * usize::from(first);
    let (frames, is_refused) = receive_frames(stream, piece);
    let (expected, is_impossible) = split_frames(stream);
    // A first frame that looks like another protocol is rejected even if its size is valid.
    if !is_refused || !frames.is_empty() {
        assert!(frames.iter().eq(expected.iter()), "pieces of {piece} bytes");
        assert_eq!(is_refused, is_impossible);
    }
}

fn frame_seeds() -> Vec<Vec<u8>> {
    let mut bytes = vec![7];
    macro_rules! visit {
        ($request:ty) => {
            let sample = <$request>::sample_of(*<$request>::VERSIONS.start(), &mut Sampler::new(1));
            let frame = request_frame(&sample, *<$request>::VERSIONS.start(), 1, Some("fuzz"));
            bytes.extend_from_slice(&frame.expect("a sample can be encoded").into_bytes());
        };
    }
    for_each_request!(visit);
    let large = [&[3][..], &40_000_u32.to_be_bytes(), &[0; 40_000]].concat();
    vec![bytes, large]
}

/// Checks that a decoded message can be encoded, and decodes to the same message.
fn check_round_trip<M: Message>(version: i16, message: &M) {
    let again = match message.to_bytes(version) {
        // Replacement characters can make a string longer than this version allows.
        Err(EncodeError::Length(_)) => return,
        again => again.expect("a decoded message can be encoded"),
    };
    let mut reader = Reader::trusted(again);
    let decoded = M::decode(version, &mut reader).expect("an encoded message can be decoded");
    // NaN is not equal to itself, but has the same text.
    let is_same = decoded == *message || format!("{decoded:?}") == format!("{message:?}");
    assert!(is_same, "{} {version}: {decoded:?}, expected {message:?}", M::NAME);
}

fn fuzz_requests(input: &[u8]) {
    let mut reader = Reader::new(Bytes::copy_from_slice(input));
    let Ok(header) = RequestHeader::get(&mut reader) else { return };
    let (api, version) = (header.api, header.version);
    macro_rules! visit {
        ($request:ty) => {
            if api == <$request>::API
                && let Ok(request) = <$request>::decode(version, &mut reader)
            {
                check_round_trip(version, &request);
            }
        };
    }
    for_each_request!(visit);
}

fn request_seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    macro_rules! visit {
        ($request:ty) => {
            for version in <$request>::VERSIONS {
                for seed in 0..SAMPLES_PER_VERSION {
                    let sample = <$request>::sample_of(version, &mut Sampler::new(seed));
                    let frame = request_frame(&sample, version, 1, Some("fuzz"));
                    let bytes = frame.expect("a sample can be encoded").into_bytes();
                    seeds.push(bytes[SIZE_BYTES..].to_vec());
                }
            }
        };
    }
    for_each_request!(visit);
    seeds
}

/// The API key and the version precede the response.
fn fuzz_responses(input: &[u8]) {
    let mut reader = Reader::trusted(Bytes::copy_from_slice(input));
    let (Ok(code), Ok(version)) = (reader.i16(), reader.i16()) else { return };
    let Some(api) = ApiKey::from_code(code).filter(|api| api.spec().has_version(version)) else {
        return;
    };
    if get_response_header(api, version, &mut reader).is_err() {
        return;
    }
    macro_rules! visit {
        ($request:ty) => {
            if api == <$request>::API
                && let Ok(answer) =
                    <<$request as Request>::Response as Message>::decode(version, &mut reader)
            {
                check_round_trip(version, &answer);
            }
        };
    }
    for_each_request!(visit);
}

fn response_seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    macro_rules! visit {
        ($request:ty) => {
            for version in <$request>::VERSIONS {
                type Answer = <$request as Request>::Response;
                let sample = Answer::sample_of(version, &mut Sampler::new(1));
                let api = <$request>::API;
                let mut bytes = BytesMut::new();
                bytes.put_i16(api.code());
                bytes.put_i16(version);
                bytes.put_i32(1);
                if api.spec().response_header_version(version) >= 1 {
                    bytes.put_u8(0);
                }
                bytes.put(sample.to_bytes(version).expect("a sample can be encoded"));
                seeds.push(bytes.to_vec());
            }
        };
    }
    for_each_request!(visit);
    seeds
}
