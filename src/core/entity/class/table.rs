//! `Table`: a row in SQL for each entity of a durable class.
//!
//! A call writes its row together with its state. A host [fills](crate::entity::store::fill) the tables again if the states were written
//! without their rows.

use std::{any::Any, marker::PhantomData, time::SystemTime};

use serde_json::Value;

use super::EntityType;
use crate::{
    entity::{
        class,
        record::{address::Address, rows::Change},
    },
    storage::{
        tables::{RowAction, SqlType, TableShape, OWN_COLUMNS},
        Storage, StorageError,
    },
};

const COLUMNS_MAX: usize = 256;

/// A type that a column of a [`Table`] can have.
///
/// | Rust | PostgreSQL | SQLite |
/// |---|---|---|
/// | integers | `bigint`. A value beyond `i64` fails its call | the same |
/// | `f32`, `f64` | `double precision`, or `NULL` if it is not finite | the same |
/// | `bool` | `boolean` | 0 or 1 |
/// | `String`, `&'static str` | `text`, with U+FFFD in place of U+0000 | the same |
/// | `SystemTime` | `timestamptz`, in milliseconds | UTC as text, which compares with `datetime()` |
/// | `None` | `NULL` | the same |
pub trait SqlValue {
    #[doc(hidden)]
    const TYPE: SqlType;
    /// The value as a cell of a row. `None` if the value is out of range.
    #[doc(hidden)]
    fn cell(self) -> Option<Value>;
}

macro_rules! sql_values {
    ($($($of:ty),+ => $sql:ident, |$value:ident| $cell:expr;)+) => {$($(
        impl SqlValue for $of {
            const TYPE: SqlType = SqlType::$sql;

            fn cell(self) -> Option<Value> {
                let $value = self;
                Some($cell.into())
            }
        }
    )+)+};
}

sql_values! {
    i8, i16, i32, i64, u8, u16, u32 => Integer, |number| number;
    u64, usize => Integer, |number| i64::try_from(number).ok()?;
    f32, f64 => Real, |number| number;
    bool => Boolean, |flag| flag;
    String => Text, |text| without_nul(&text);
    &'static str => Text, |text| without_nul(text);
    SystemTime => Time, |time| signed_ms(time)?;
}

impl<T: SqlValue> SqlValue for Option<T> {
    const TYPE: SqlType = T::TYPE;

    fn cell(self) -> Option<Value> {
        match self {
            Some(value) => value.cell(),
            None => Some(Value::Null),
        }
    }
}

pub(crate) fn without_nul(text: &str) -> String {
    text.replace('\0', "\u{fffd}")
}

/// The milliseconds since the Unix epoch, negative for an earlier time. `None` outside of the years 1 to 9999.
fn signed_ms(time: SystemTime) -> Option<i64> {
    const YEARS_1_TO_9999_MS: std::ops::Range<i64> = -62_135_596_800_000..253_402_300_800_000;
    let ms = match time.duration_since(SystemTime::UNIX_EPOCH) {
        Ok(since) => i64::try_from(since.as_millis()).ok()?,
        Err(before) => {
            let before_ms = i64::try_from(before.duration().as_millis()).ok()?;
            -before_ms
        }
    };
    if YEARS_1_TO_9999_MS.contains(&ms) {
        Some(ms)
    } else {
        None
    }
}

type CellOf = Box<dyn Fn(&dyn Any) -> Option<Value> + Send + Sync>;

pub(crate) struct ClassTable {
    pub(crate) shape: TableShape,
    cells: Vec<CellOf>,
    pub(crate) revision: u32,
}

/// An SQL table with one row for each stored entity of the class `A`, for queries across entities.
///
/// Give the table to the option `table` of a durable class. Each write of a state changes its row in the same transaction. Any SQL client
/// can read, join and index the table, which is in the PostgreSQL database of the service, or in the file `FOLDER/NAMESPACE.sqlite`.
/// Other storages keep no table; [`Store::states`](crate::entity::Store::states) reads all states on any storage.
///
/// # Examples
/// ```rust,standalone_crate
/// use std::time::SystemTime;
///
/// use actinic::{entity::Table, prelude::*};
///
/// #[remote(durable, table = accounts())]
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Account {
///     cents: u64,
///     due: Option<SystemTime>,
/// }
///
/// fn accounts() -> Table<Account> {
///     Table::<Account>::new("accounts").column("cents", |account| account.cents).column("due", |account| account.due)
/// }
///
/// #[remote]
/// impl Account {
///     fn new(_name: String) -> Self {
///         Self { cents: 0, due: None }
///     }
///
///     fn bill(&mut self, cents: u64) -> u64 {
///         self.cents += cents;
///         self.due.get_or_insert(actinic::now());
///         self.cents
///     }
/// }
///
/// # let folder = tempfile::tempdir()?;
/// # let url = format!("folder:{}", folder.path().display());
/// let rt = Runtime::builder().storage(url).init()?;
/// assert_eq!(rt.get(Account::of("ada").bill(500))?, 500);
///
/// // The state and its row are stored together or not at all. This sum exceeds the range of the column.
/// assert!(rt.get(Account::of("ada").bill(1_u64 << 63)).is_err());
/// assert_eq!(rt.get(Account::of("ada").bill(100))?, 600);
/// # Ok::<(), actinic::Error>(())
/// ```
/// ```sql
/// SELECT key, cents FROM accounts WHERE namespace = 'default' AND due < now();   -- in SQLite: datetime()
/// ```
///
/// # Columns
///
/// [`SqlValue`] lists the types of columns. Each table also has these columns:
///
/// | column | content |
/// |---|---|
/// | `key` | the entity's key as JSON, but a text or a `Uuid` without quotes. Join a column of the type `uuid` with `ON key = id::text` |
/// | `namespace` | the namespace of the runtime |
/// | `actinic_claim` | a number that the runtime uses |
///
/// Do not write to the table, and do not drop it while the service runs. If the database refuses a row, for example because of a
/// constraint that you have added, the call that wrote the row fails and is undone.
///
/// # Changes
///
/// | after | the next start |
/// |---|---|
/// | a new table or column, an import, or a build without the table | computes all rows again. Calls wait meanwhile |
/// | a changed function of a column | does the same if you raise [`Table::revision`] |
/// | a changed type of a column | is refused; give the column another name |
/// | a removed column, also by a rollback | sets it to `NULL` |
#[must_use]
pub struct Table<A>(pub(crate) ClassTable, PhantomData<fn(&A)>);

impl<A: 'static> Table<A> {
    /// Describes a table with this name, and no columns of your own yet.
    ///
    /// The names of tables and columns have 1 to 63 small letters, digits and underscores. A runtime does not start if a name is invalid,
    /// or if two classes have the same table.
    pub fn new(name: &'static str) -> Self {
        let shape = TableShape { name, columns: Vec::new(), others: Vec::new() };
        Self(ClassTable { shape, cells: Vec::new(), revision: 0 }, PhantomData)
    }

    /// Adds a column that `value` computes from the state. `value` must depend only on the stored fields. A table has up to 256 columns.
    pub fn column<T: SqlValue + 'static>(mut self, name: &'static str, value: fn(&A) -> T) -> Self {
        let Self(table, _) = &mut self;
        table.shape.columns.push((name, T::TYPE));
        table.cells.push(Box::new(move |state| {
            let state = state.downcast_ref()?;
            value(state).cell()
        }));
        self
    }

    /// Sets the revision, which is 0 by default. Raise it when you change the function of a column, so that all rows are computed again.
    pub fn revision(mut self, revision: u32) -> Self {
        self.0.revision = revision;
        self
    }
}

impl ClassTable {
    /// The change that writes the entity's row with the action `put`, or deletes the row if there is no `state`. Runs user code.
    pub(crate) fn change(
        &self,
        put: RowAction,
        claim: u64,
        entity: &Address,
        state: Option<&dyn Any>,
    ) -> Result<Change, String> {
        let key = without_nul(&entity.key_text());
        let Some(state) = state else { return Ok(self.shape.change(RowAction::Delete, claim, &key, Vec::new())) };
        let mut cells = Vec::with_capacity(self.cells.len());
        for (cell_of, (name, _)) in self.cells.iter().zip(&self.shape.columns) {
            let Some(cell) = cell_of(state) else {
                return Err(format!("its value is out of the range of the column `{}.{name}`", self.shape.name));
            };
            cells.push(cell);
        }
        Ok(self.shape.change(put, claim, &key, cells))
    }
}

pub(crate) fn all() -> impl Iterator<Item = (&'static EntityType, &'static ClassTable)> {
    class::of_program().filter_map(|class| {
        let table = class.settings().table.as_ref()?;
        Some((class, table))
    })
}

/// Why the table of a class is invalid.
pub(super) fn fault_of(class: &EntityType) -> Option<String> {
    let table = class.settings().table.as_ref()?;
    let TableShape { name, columns: given_columns, .. } = &table.shape;
    let given_names = given_columns.iter().map(|(column, _)| *column);
    let columns: Vec<&str> = OWN_COLUMNS.into_iter().chain(given_names).collect();
    let is_plain = |name: &str| {
        let has_plain_bytes = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        (1..=63).contains(&name.len()) && has_plain_bytes
    };
    let mut all_names = columns.iter().chain([name]);
    if let Some(invalid) = all_names.find(|candidate| !is_plain(candidate)) {
        return Some(format!("the name {invalid:?} must have 1 to 63 small letters, digits and underscores"));
    }
    for (index, column) in columns.iter().enumerate() {
        if columns[..index].contains(column) {
            return Some(format!("the table already has a column `{column}`"));
        }
    }
    if columns.len() > COLUMNS_MAX + OWN_COLUMNS.len() {
        return Some(format!("a table has at most {COLUMNS_MAX} columns"));
    }
    let classes_with_table = all().filter(|(_, table)| table.shape.name == *name).count();
    if classes_with_table > 1 {
        return Some(format!("another class has the table `{name}`"));
    }
    None
}

/// Creates the tables and their new columns. Returns whether the storage has any tables.
pub(crate) fn prepare(storage: &dyn Storage) -> Result<bool, StorageError> {
    let mut has_tables = false;
    for (_, ClassTable { shape, .. }) in all() {
        // The result depends only on the kind of storage, so it is the same for each table.
        has_tables = storage.prepare_table(shape)?;
    }
    Ok(has_tables)
}
