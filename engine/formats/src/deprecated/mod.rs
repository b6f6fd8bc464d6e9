//! Names that a release had and that have been replaced since. All programs still accept them.
//!
//! [`table`] lists them, [`command_line`] applies it to arguments, and [`json`] to files and responses. docs/reference/deprecated.md is
//! generated from it.

pub mod command_line;
pub mod json;
pub mod table;

use table::TABLE;

/// A deprecated name and its replacement.
pub type Alias = (&'static str, &'static str);

/// The deprecated names of one place.
#[derive(Debug)]
pub struct Aliases {
    /// Where the names are used.
    pub place: Place,
    /// The names.
    pub names: &'static [Alias],
}

/// Where a name is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// A command of this program.
    Command(&'static str),
    /// A flag of these commands, on the command line or in a workload file.
    Flag(Commands),
    /// A flag that the commands still implement, since no other flag does the same. The replacement is advice.
    HiddenFlag(Commands),
    /// A value of this flag.
    FlagValue(Commands, &'static str),
    /// A key at the top of a scenario file.
    ScenarioKey,
    /// A setting of the broker.
    Setting,
    /// A route of the admin port.
    Route,
    /// A metric of the admin port.
    Metric,
    /// A value of the label `stage` of metrics.
    StageLabel,
    /// The path of a JSON field. `*` matches all elements or values. Both paths use the current names of their parents,
    /// which must come earlier in the table.
    Field(json::Document),
    /// A string, or a key of an object, at one of these paths, which are written as in the release that had the name.
    FieldValue(json::Document, &'static [&'static str]),
}

/// Some commands of a program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Commands {
    /// The name of the program.
    pub program: &'static str,
    /// The current names of the commands.
    pub names: &'static [&'static str],
}

/// The aliases of a place.
pub fn aliases(place: Place) -> impl DoubleEndedIterator<Item = Alias> {
    aliases_where(move |other| other == place)
}

fn aliases_where(matches: impl Fn(Place) -> bool) -> impl DoubleEndedIterator<Item = Alias> {
    let rows = TABLE.iter().filter(move |row| matches(row.place));
    rows.flat_map(|row| row.names.iter().copied())
}

/// The replacement of a name, if it is deprecated.
#[must_use]
pub fn replacement(place: Place, name: &str) -> Option<&'static str> {
    aliases(place).find(|(old, _)| *old == name).map(|(_, new)| new)
}

/// The warning about the use of a deprecated name.
#[must_use]
pub fn warning((old, new): (&str, &str)) -> String {
    format!("{old} is deprecated: use {new}")
}
