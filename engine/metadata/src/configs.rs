//! The dynamic configurations of an image: of topics, brokers, client metrics and groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_formats::persistent_map::PersistentMap;

/// The type of a configured resource, with the numbers of Kafka's protocol and records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ResourceKind(pub i8);

impl ResourceKind {
    /// A topic.
    pub const TOPIC: Self = Self(2);
    /// A broker, or the default for all brokers if the name is empty.
    pub const BROKER: Self = Self(4);
    /// The log levels of a broker, which are not stored in the metadata log.
    pub const BROKER_LOGGER: Self = Self(8);
    /// A client metrics subscription (KIP-714).
    pub const CLIENT_METRICS: Self = Self(16);
    /// A group (KIP-848).
    pub const GROUP: Self = Self(32);
    /// A mirror. Kafka does not have this type.
    pub const MIRROR: Self = Self(120);
    /// What a mirror knows of the topic with this name. Kafka does not have this type.
    pub const MIRRORED_TOPIC: Self = Self(121);

    /// Whether resources of this type have the name of a topic, and are deleted with it.
    #[must_use]
    pub const fn is_of_topic(self) -> bool {
        matches!(self, Self::TOPIC | Self::MIRRORED_TOPIC)
    }
}

/// A resource that can be configured.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConfigResource {
    /// The type of the resource.
    pub kind: ResourceKind,
    /// The name, which is unique among resources of the same type.
    pub name: Arc<str>,
}

impl ConfigResource {
    /// The resource of a topic.
    #[must_use]
    pub fn topic(name: &str) -> Self {
        Self { kind: ResourceKind::TOPIC, name: Arc::from(name) }
    }

    /// The resource of a broker, or of the default for all brokers if the name is empty.
    #[must_use]
    pub fn broker(name: &str) -> Self {
        Self { kind: ResourceKind::BROKER, name: Arc::from(name) }
    }
}

/// Configuration values by name.
pub type ConfigMap = BTreeMap<String, String>;

/// All dynamic configurations. Resources without values are not listed.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Configs {
    resources: PersistentMap<ConfigResource, Arc<ConfigMap>>,
}

impl Configs {
    /// The configuration of a resource, if any value is set.
    #[must_use]
    pub fn get(&self, resource: &ConfigResource) -> Option<&Arc<ConfigMap>> {
        self.resources.get(resource)
    }

    /// The configuration of a topic, if any value is set.
    #[must_use]
    pub fn get_topic(&self, name: &str) -> Option<&Arc<ConfigMap>> {
        self.get(&ConfigResource::topic(name))
    }

    /// The values that are set for a group.
    #[must_use]
    pub fn get_group(&self, name: &str) -> Option<&Arc<ConfigMap>> {
        self.get(&ConfigResource { kind: ResourceKind::GROUP, name: Arc::from(name) })
    }

    /// All configured resources.
    pub fn iter(&self) -> impl Iterator<Item = (&ConfigResource, &Arc<ConfigMap>)> {
        self.resources.iter()
    }

    /// The names and values of the resources of one type.
    pub(super) fn of_kind(&self, kind: ResourceKind) -> impl Iterator<Item = (&str, &ConfigMap)> {
        let first = ConfigResource { kind, name: Arc::default() };
        let own = self.resources.iter_from(&first).take_while(move |(it, _)| it.kind == kind);
        own.map(|(resource, values)| (&*resource.name, &**values))
    }

    pub(super) fn set(&mut self, resource: &ConfigResource, name: &str, value: Option<&str>) {
        match (self.resources.get_mut(resource), value) {
            (Some(map), Some(value)) => {
                Arc::make_mut(map).insert(name.to_owned(), value.to_owned());
            }
            (Some(map), None) => {
                let map = Arc::make_mut(map);
                map.remove(name);
                if map.is_empty() {
                    self.resources.remove(resource);
                }
            }
            (None, Some(value)) => {
                let map = ConfigMap::from([(name.to_owned(), value.to_owned())]);
                self.resources.insert(resource.clone(), Arc::new(map));
            }
            (None, None) => {}
        }
    }

    pub(super) fn remove(&mut self, resource: &ConfigResource) -> bool {
        self.resources.remove(resource).is_some()
    }
}
