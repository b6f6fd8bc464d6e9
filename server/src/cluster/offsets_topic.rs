//! Records in the metadata of a cluster how many partitions of `__consumer_offsets` store groups.
//!
//! The topic can grow through any Kafka broker or controller, also while this broker is down, so the number is recorded in advance.

use std::sync::Arc;

use millrace_io::Env;
use millrace_metadata::MetadataImage;
use millrace_metadata::configs::ResourceKind;
use millrace_metadata::controller::offsets_topic::OffsetsTopic;

use super::controller_channel::ControllerChannel;
use super::polling::next_poll;
use crate::limits::{METADATA_WAIT_MS, OFFSETS_TOPIC_CHECK_INTERVAL_MS};
use crate::protocol::ErrorCode;
use crate::protocol::messages::IncrementalAlterConfigsRequest;
use crate::protocol::messages::incremental_alter_configs::{
    IncrementalAlterConfigsRequestConfig, IncrementalAlterConfigsRequestResource,
};

/// Writes the record whenever the metadata lack it. `image` returns the current ones. Does not return.
pub async fn keep_recorded(
    env: Env,
    image: impl Fn() -> Arc<MetadataImage>,
    controllers: ControllerChannel,
) {
    let mut known: Option<OffsetsTopic> = None;
    let mut has_failed = false;
    loop {
        let mut next = next_poll(env.now(), OFFSETS_TOPIC_CHECK_INTERVAL_MS);
        if let Some(seen) = OffsetsTopic::of(&image()) {
            // The topic may grow before the record is written, and AlterConfigs removes all settings that it does not name.
            let earlier = known.filter(|known| known.id == seen.id).and_then(|it| it.recorded);
            let in_use = seen.recorded.or(earlier).unwrap_or(seen.partitions);
            let topic = OffsetsTopic { recorded: Some(in_use), ..seen };
            if known.replace(topic) != Some(topic) && in_use < topic.partitions {
                tracing::warn!(
                    partitions = topic.partitions,
                    in_use,
                    setting = topic.setting(),
                    "__consumer_offsets has grown: groups stay in their partitions, but a Kafka broker \
                    that restarts uses all partitions and loses their offsets (see docs/concepts/differences.md)"
                );
            }
            if seen.recorded.is_none() {
                let result = record(&controllers, &topic).await;
                if let (Err(error), false) = (&result, has_failed) {
                    tracing::warn!(%error, "cannot record the number of partitions of __consumer_offsets: trying again");
                }
                has_failed = result.is_err();
                next = env.now().plus_ms(METADATA_WAIT_MS);
            }
        }
        env.sleep_until(next).await;
    }
}

async fn record(controllers: &ControllerChannel, topic: &OffsetsTopic) -> Result<(), String> {
    let config = IncrementalAlterConfigsRequestConfig {
        name: topic.setting().into(),
        value: Some(topic.partitions_in_use().to_string().into()),
        ..Default::default()
    };
    let resource = IncrementalAlterConfigsRequestResource {
        resource_type: ResourceKind::BROKER.0,
        configs: vec![config],
        ..Default::default()
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response = controllers.call(&request).await.map_err(|error| error.to_string())?;
    match response.responses.first().and_then(|result| ErrorCode::from_code(result.error_code)) {
        Some(ErrorCode::None) => Ok(()),
        code => Err(code.map_or("unknown error", ErrorCode::name).to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use millrace_formats::codec::Message;
    use millrace_formats::types::Uuid;
    use millrace_metadata::image_builder::ImageBuilder;
    use millrace_metadata::record;

    use super::*;
    use crate::cluster::test_node::{leader_of, on_shard, start_node};
    use crate::protocol::ApiKey;
    use crate::protocol::frame::response_frame;
    use crate::protocol::messages::IncrementalAlterConfigsResponse;

    /// Metadata with this topic and no settings.
    fn image(topic_id: u128, partitions: i32) -> Arc<MetadataImage> {
        let (mut builder, topic_id) =
            (ImageBuilder::new(&MetadataImage::default()), Uuid(topic_id));
        let topic = record::Topic { name: "__consumer_offsets".into(), topic_id };
        builder.apply(topic.into()).unwrap();
        for partition_id in 0..partitions {
            let partition = record::Partition { partition_id, topic_id, ..Default::default() };
            builder.apply(partition.into()).unwrap();
        }
        Arc::new(builder.image().clone())
    }

    #[test]
    fn the_first_number_of_partitions_is_recorded_until_the_metadata_have_it() {
        on_shard(|env| async move {
            let written = Rc::new(RefCell::new(None));
            let last = Rc::clone(&written);
            let controller = start_node(&env, move |header, mut body| {
                if header.api == ApiKey::Fetch {
                    return response_frame(header, &leader_of(None)).ok();
                }
                let request = IncrementalAlterConfigsRequest::decode(1, &mut body).unwrap();
                let config = &request.resources[0].configs[0];
                let value = config.value.as_ref().unwrap();
                last.replace(Some((config.name.to_string(), value.to_string())));
                let responses = vec![Default::default()];
                let response = IncrementalAlterConfigsResponse { responses, throttle_time_ms: 0 };
                response_frame(header, &response).ok()
            });
            let channel = ControllerChannel::new(&env, vec![controller.await], "1".into(), 1_000);
            let current = Rc::new(RefCell::new(Arc::default()));
            let seen = Rc::clone(&current);
            env.spawn(keep_recorded(env.clone(), move || Arc::clone(&seen.borrow()), channel));
            for (topic_id, partitions, expected) in [(7, 1, "1"), (7, 4, "1"), (8, 4, "4")] {
                current.replace(image(topic_id, partitions));
                env.sleep_until(env.now().plus_ms(2 * METADATA_WAIT_MS)).await;
                let name = OffsetsTopic::of(&current.borrow()).unwrap().setting();
                assert_eq!(written.take(), Some((name, expected.to_owned())));
            }
        });
    }
}
