//! The names of release 0.1. Each module here is exported by the module of the same name, and `root` by `config` itself.

use super::definitions::Definition;
use super::settings::Settings;

pub(super) mod root {
    pub use crate::{HostEnvironment as Surroundings, LoadedConfig as Loaded};
}

pub(super) mod admin {
    pub use crate::admin::ADMIN_LISTENER as KEY;
}

pub(super) mod broker_config {
    pub use crate::broker_config::WatchdogAction as StuckAction;
}

pub(super) mod definitions {
    pub use crate::definitions::{
        SECTIONS as AREAS, UNSUPPORTED_PREFIXES as PREFIXES, UNSUPPORTED_SETTINGS as OUTSIDE,
    };
}

#[doc(hidden)]
impl Settings {
    #[deprecated = "use `unknown`"]
    pub fn others(&self) -> impl Iterator<Item = (&str, &str)> {
        self.unknown()
    }

    #[deprecated = "use `display_value`"]
    #[must_use]
    pub fn shown(&self, definition: &Definition) -> Option<String> {
        self.display_value(definition)
    }
}
