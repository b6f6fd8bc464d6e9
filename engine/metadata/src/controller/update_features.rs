//! Changes the finalized levels of features.

use std::collections::BTreeMap;

use super::Controller;
use super::call::FeatureUpdate;
use super::error::ControllerError;
use super::write_batch::WriteBatch;
use crate::MetadataImage;
use crate::features::{ELR_VERSION, KRAFT_VERSION, METADATA_VERSION};
use crate::group_config::check_dead_letters_kept;
use crate::record::{self, FeatureRange, LEVEL_CONTROLLERS, LEVEL_ELR, MetadataRecord};

const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

/// The levels of `metadata.version` that have changed the records. There is no way back from them.
const LEVELS_WITH_NEW_RECORDS: [i16; 10] = [8, 11, 13, 14, 15, 17, 23, 30, 32, 33];

impl Controller {
    pub(super) fn update_features(
        &self,
        batch: &mut WriteBatch,
        updates: &[FeatureUpdate],
    ) -> Result<(), ControllerError> {
        let image = batch.image();
        // The last update of a feature counts.
        let mut levels = BTreeMap::new();
        levels.extend(updates.iter().map(|update| (update.name.as_str(), update)));
        let metadata_version = levels
            .get(METADATA_VERSION)
            .map_or_else(|| image.features.metadata_version(), |update| update.level);
        for update in levels.values() {
            self.check_update(image, update, metadata_version).map_err(|reason| {
                ControllerError::InvalidUpdateVersion(format!(
                    "Invalid update version {} for feature {}. {reason}",
                    update.level, update.name
                ))
            })?;
            check_metadata_downgrade(image, update)?;
        }
        let enables_elr = levels.get(ELR_VERSION).is_some_and(|update| update.level > 0);
        let mut records = if enables_elr { self.unify_min_isr(image) } else { Vec::new() };
        let levels: Vec<_> = levels.iter().map(|(name, update)| (*name, update.level)).collect();
        records.extend(self.level_records(image, &levels));
        batch.push(records)
    }

    /// Writes the level of a feature to the log, if it is [implied](crate::features::Features::is_implied).
    pub(super) fn store_feature(&self, batch: &mut WriteBatch, name: &str) {
        let image = batch.image();
        if image.features.is_implied(name) {
            let records = self.level_records(image, &[(name, image.features.level(name))]);
            batch.push_unbounded(records);
        }
    }

    /// The records that finalize features. The registration lists them from then on, so that no start implies them again.
    fn level_records(&self, image: &MetadataImage, levels: &[(&str, i16)]) -> Vec<MetadataRecord> {
        let level = |(name, level): &(&str, i16)| {
            record::FeatureLevel { name: (*name).into(), feature_level: *level }.into()
        };
        let stored = levels.iter().filter(|(name, _)| *name != KRAFT_VERSION);
        let mut records: Vec<MetadataRecord> = stored.map(level).collect();
        let supported = self.settings.supported_features.iter().copied();
        let implied = supported.filter(|(name, ..)| {
            image.features.is_implied(name) && levels.iter().any(|(updated, _)| updated == name)
        });
        let ranges: Vec<_> = implied.map(FeatureRange::from).collect();
        if let Some(broker) = image.cluster.broker(self.settings.node_id)
            && !ranges.is_empty()
        {
            let mut registration = broker.to_record();
            registration.features.extend(ranges);
            records.push(registration.into());
        }
        records
    }

    /// `metadata_version` is the level after all updates of the call.
    fn check_update(
        &self,
        image: &MetadataImage,
        update: &FeatureUpdate,
        metadata_version: i16,
    ) -> Result<(), String> {
        let FeatureUpdate { name, level, upgrade_type } = update;
        if ![UPGRADE, SAFE_DOWNGRADE, UNSAFE_DOWNGRADE].contains(upgrade_type) {
            return Err("The controller does not support the given upgrade type.".to_owned());
        }
        if *level < 0 {
            return Err("A feature version cannot be less than 0.".to_owned());
        }
        if name == KRAFT_VERSION && *level == image.features.kraft_version() {
            return Ok(());
        }
        let node_id = self.settings.node_id;
        let mut supported = self.settings.supported_features.iter();
        let local = supported.find(|(known, ..)| known == name).map(|(_, min, max)| (*min, *max));
        check_range(&format!("Local controller {node_id}"), local, *level)?;
        self.check_other_nodes(image, name, *level)?;
        if name == KRAFT_VERSION {
            return Err("Can't downgrade the version of this feature.".to_owned());
        }
        let current = image.features.level(name);
        if *level < current && *upgrade_type == UPGRADE {
            return Err("Can't downgrade the version of this feature without setting the upgrade \
            type to either safe or unsafe downgrade."
                .to_owned());
        }
        if *level > current && *upgrade_type != UPGRADE {
            return Err("Can't downgrade to a newer version.".to_owned());
        }
        if local.is_none() {
            return Err(format!("Feature {name} not found."));
        }
        if *upgrade_type == SAFE_DOWNGRADE {
            check_dead_letters_kept(image, name, *level)?;
        }
        if name == ELR_VERSION && *level > 0 && metadata_version < LEVEL_ELR {
            return Err(format!(
                "{name} could not be set to {level} because it depends on {METADATA_VERSION} \
                level {LEVEL_ELR}"
            ));
        }
        Ok(())
    }

    pub(super) fn check_other_nodes(
        &self,
        image: &MetadataImage,
        name: &str,
        level: i16,
    ) -> Result<(), String> {
        let range_in = |ranges: &[FeatureRange]| {
            let range = ranges.iter().find(|range| range.name == *name);
            range.map(|it| (it.min_supported_version, it.max_supported_version))
        };
        let (cluster, own_id) = (&image.cluster, self.settings.node_id);
        // The registration of a single node lacks the implied features.
        for broker in cluster.brokers.values().filter(|it| !self.is_embedded || it.id != own_id) {
            check_range(&format!("Broker {}", broker.id), range_in(&broker.features), level)?;
        }
        if self.is_embedded || image.features.metadata_version() < LEVEL_CONTROLLERS {
            return Ok(());
        }
        // Former voters do not count: they stay registered, and only a high `metadata.version` can remove that.
        for id in self.cluster.voters.iter().filter(|id| **id != own_id) {
            let controller = cluster.controllers.get(id).ok_or_else(|| {
                format!("Controller {id} has not registered, and may not support this feature.")
            })?;
            check_range(&format!("Controller {id}"), range_in(&controller.features), level)?;
        }
        Ok(())
    }
}

/// A node without a range for a feature supports only level 0.
fn check_range(node: &str, range: Option<(i16, i16)>, level: i16) -> Result<(), String> {
    match range.unwrap_or_default() {
        (min, max) if (min..=max).contains(&level) => Ok(()),
        (_, 0) => Err(format!("{node} does not support this feature.")),
        (min, max) => Err(format!("{node} only supports versions {min}-{max}")),
    }
}

fn check_metadata_downgrade(
    image: &MetadataImage,
    update: &FeatureUpdate,
) -> Result<(), ControllerError> {
    let (current, level) = (image.features.metadata_version(), update.level);
    let is_undone = |changed: &i16| level < *changed && *changed <= current;
    if update.name != METADATA_VERSION || !LEVELS_WITH_NEW_RECORDS.iter().any(is_undone) {
        return Ok(());
    }
    let reason = if update.upgrade_type == UNSAFE_DOWNGRADE {
        "Unsafe metadata downgrade is not supported in this version."
    } else {
        "Refusing to perform the requested downgrade because it might delete metadata information."
    };
    Err(ControllerError::InvalidUpdateVersion(format!(
        "Unsupported metadata.version downgrade from {current} to {level}. {reason}"
    )))
}
