//! `Files`: which files a dataset reads, and how.
//!
//! The driver [lists](list) the files, finds their [columns](source), and divides them into [splits](split), which tasks read. The splits
//! depend only on the files, the steps and the block size, so a resumed run gets the same splits.

mod cells;
mod csv;
mod guess;
mod json;
mod json_array;
mod json_types;
mod layout;
mod list;
mod locales;
mod parquet;
mod prune;
mod sample;
mod snapshot;
mod source;
mod split;
mod text;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

use arrow::datatypes::{DataType, SchemaRef};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub(crate) use self::{
    list::is_of_other_kind,
    parquet::{columns as parquet_columns, schema as parquet_schema},
    prune::Condition,
    sample::partition_columns,
    source::Opened,
    split::Split,
};
use crate::store::{concurrently, Location, StoreOptions};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Format {
    Csv,
    JsonLines,
    Parquet,
    Lines,
    Binary,
}

/// The options that tasks need.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Settings {
    format: Format,
    encoding: Option<String>,
    null_texts: Vec<String>,
    pads_rows: bool,
    skips_bad_rows: bool,
    path_column: Option<String>,
}

/// The options that only the driver needs.
#[derive(Clone, Debug)]
struct Hints {
    delimiter: Option<u8>,
    quote: Option<u8>,
    escape: Option<u8>,
    has_header: Option<bool>,
    skipped_lines: Option<usize>,
    has_decimal_comma: Option<bool>,
    date_format: Option<String>,
    sampled_rows: usize,
    schema: Option<SchemaRef>,
    types: Vec<(String, DataType)>,
}

/// Says which files a dataset reads, and how. Pass it to [`Dataset::read`](crate::Dataset::read).
///
/// ```
/// use actinic_data::{BadRows, Dataset, Files};
///
/// let _rt = actinic::Runtime::init()?;
/// let file = tempfile::NamedTempFile::new()?;
/// std::fs::write(&file, "code;price\n01234;1,50\nbroken\n99084;12,00\n")?;
/// let bad = BadRows::default();
/// assert_eq!(Dataset::read(Files::csv(&file).skip_bad_rows(&bad)).count()?, 2);
/// assert_eq!(bad.count(), 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// A path is a file, a folder, or a pattern such as `logs/2024-*/**/*.gz`. It can be a URL with the scheme `s3`, `gs`, `az`, `abfss` or
/// `file`, or the `http` or `https` URL of one file. In a folder, names that begin with `.` or `_` are left out, and so are files of
/// another kind, such as `README.md`. Folders such as `year=2024` below the path become columns. Text files can be compressed with gzip or
/// Zstandard.
///
/// The columns of the files are matched by name. If a file lacks a column, its rows get nulls there. A column from a folder name applies to
/// each file that lacks that column, and a filter on such a column skips files. Tables of Delta Lake and Hudi are refused, since their
/// files include removed rows.
///
/// A row that does not fit is an error. The message names the file, the line and the option that helps.
///
/// A record of text can have 64 MiB, or `block_bytes` if that is more.
///
/// # Credentials
///
/// Each process reads the store's environment variables, such as `AWS_ACCESS_KEY_ID`; see [`Files::store_option`]. S3 takes what they lack
/// from `AWS_PROFILE`, or from the default profile in `~/.aws`. Without any credentials, the reader asks the metadata service of its
/// cloud. For a public bucket, set `store_option("skip_signature", "true")`.
///
/// # Text
///
/// The types come from the first 10,000 rows. Within the first 32 MiB, a later value still widens integers to floats and dates to
/// times, or adds a JSON field. A value stays text if a conversion would lose something, as with `01234`. A column that can be read in two
/// ways is an error that shows both: `01/02/2024`, `1,234`, or `1.234` in a file that may have decimal commas. With `skip_bad_rows`,
/// set `column_type`, so that a stray text among numbers is a bad row. The fields of JSON keep the order of their file.
///
/// A folder that [`Dataset::write`](crate::Dataset::write) has written needs no detection: its columns have the types that were written.
///
/// | the file has | result | option |
/// |---|---|---|
/// | `;`, `\|` or tabs; spaces around the fields | detected | `delimiter` |
/// | a title or comments above the header | left out if they are clearly not data | `skip_lines` |
/// | an unnamed pandas index | the column `""` | `Dataset::rename` |
/// | `1.234,5` or `1,234.5` | numbers | `decimal_comma` |
/// | `15.03.2024`, `3/15/2024`, `Mar 15, 2024` | dates; times with an offset are in UTC | `date_format` |
/// | `NA`, `null` or `-` among numbers or dates | null | `null_texts` |
/// | dates and times in JSON | texts | `column_type` |
/// | money | floats | `column_type` with a decimal |
/// | another encoding than UTF-8 or UTF-16 | an error | `encoding` |
/// | a quote that is not closed | an error | `quote(None)`, `escape` |
/// | a row with too few fields | an error | `pad_short_rows` |
/// | a type or a field of JSON that first occurs after 32 MiB | an error, if the pipeline uses it | `column_type`, `sample_rows` |
/// | a JSON field with values of different kinds | the values as text | `schema` |
/// | JSON objects with over 256 rare keys, such as ids | a map; `col("scores").field("u7")` gives an entry | `schema` |
///
/// # Limits
///
/// - JSON can have 10,000 rare fields at its top level. Values that are nested deeper than 50 levels stay text.
/// - A column from a folder name has the type that `partition_by` has written, with `i64` for integers. If another tool has written the
///   folders, the column has integers, dates or texts.
/// - The driver reads each text file that is larger than a block, to divide it. Parquet and smaller files are read only by the tasks.
/// - If a web server does not support range requests, each process that needs the file downloads all of it into a temporary file.
#[derive(Clone)]
#[must_use]
pub struct Files {
    paths: Vec<PathBuf>,
    store_options: StoreOptions,
    settings: Settings,
    hints: Hints,
    /// How many bytes of text after the sampled rows can still widen a type.
    look_ahead_bytes: usize,
    bad_rows: Option<BadRows>,
    listings: Arc<Mutex<list::Listings>>,
}

impl Files {
    fn of(format: Format, path: &Path) -> Self {
        let settings = Settings {
            format,
            encoding: None,
            null_texts: Vec::new(),
            pads_rows: false,
            skips_bad_rows: false,
            path_column: None,
        };
        let hints = Hints {
            delimiter: None,
            quote: Some(b'"'),
            escape: None,
            has_header: None,
            skipped_lines: None,
            has_decimal_comma: None,
            date_format: None,
            sampled_rows: 10_000,
            schema: None,
            types: Vec::new(),
        };
        Self {
            paths: vec![path.to_owned()],
            store_options: StoreOptions::new(),
            settings,
            hints,
            look_ahead_bytes: 32 << 20,
            bad_rows: None,
            listings: Arc::default(),
        }
    }

    /// Reads CSV. The delimiter and the title rows are detected for each file, and the types from the [first rows](Self::sample_rows).
    pub fn csv(path: impl AsRef<Path>) -> Self {
        Self::of(Format::Csv, path.as_ref())
    }

    /// Reads JSON with one object on each line, or with one array of objects. For an array, errors report the item's number as the line.
    ///
    /// If a field has values of different kinds, they are read as text. Objects with over 256 rare keys, such as ids, become a map.
    pub fn json_lines(path: impl AsRef<Path>) -> Self {
        Self::of(Format::JsonLines, path.as_ref())
    }

    /// Reads Parquet. A filter at the start of the pipeline skips row groups by their statistics.
    pub fn parquet(path: impl AsRef<Path>) -> Self {
        Self::of(Format::Parquet, path.as_ref())
    }

    /// Reads text. Each line is a row, in the column `text`.
    ///
    /// ```
    /// use actinic_data::{Dataset, Expr, Files};
    ///
    /// let _rt = actinic::Runtime::init()?;
    /// let file = tempfile::NamedTempFile::new()?;
    /// std::fs::write(&file, "INFO started\nERROR no disk\nINFO stopped\n")?;
    ///
    /// let errors = Dataset::read(Files::lines(&file)).filter(Expr::sql("text LIKE 'ERROR%'"));
    /// assert_eq!(errors.count()?, 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn lines(path: impl AsRef<Path>) -> Self {
        Self::of(Format::Lines, path.as_ref())
    }

    /// Reads each file as one row, with the columns `bytes` and `path`.
    ///
    /// A file can have up to 1 GiB. Files with any extension are read; use a pattern to choose among them. A name that begins with `_` is
    /// not left out if it has an extension.
    pub fn binary(path: impl AsRef<Path>) -> Self {
        Self::of(Format::Binary, path.as_ref()).path_column("path")
    }

    /// Also reads these paths, in the given order.
    pub fn and(mut self, paths: impl IntoIterator<Item = impl AsRef<Path>>) -> Self {
        self.paths.extend(paths.into_iter().map(|path| path.as_ref().to_owned()));
        self
    }

    /// A setting of the store, by its name in [`object_store`](https://docs.rs/object_store), such as `endpoint` or `access_key_id`.
    ///
    /// The setting is sent to the workers. Other settings come from the environment variables of each process, such as `AWS_ACCESS_KEY_ID`.
    ///
    /// Throttled and interrupted requests are retried. A download fails after 30 s without progress. A file is uploaded in parts of 8 MiB,
    /// and each part may take ten minutes. The option `timeout` replaces both time limits. Configure the bucket to expire unfinished
    /// uploads, which killed workers leave behind.
    pub fn store_option(mut self, name: &str, value: &str) -> Self {
        self.store_options.insert(name.to_owned(), value.to_owned());
        self
    }

    /// Adds a column with the path of each row's file.
    pub fn path_column(mut self, name: &str) -> Self {
        self.settings.path_column = Some(name.to_owned());
        self
    }

    /// The names and types of the columns. Other columns in the files are ignored. A headerless CSV has exactly these columns, in order.
    pub fn schema(mut self, schema: SchemaRef) -> Self {
        self.hints.schema = Some(schema);
        self
    }

    /// Sets the type of one column, instead of detecting it. For money in text files, give a decimal.
    pub fn column_type(mut self, name: &str, data_type: DataType) -> Self {
        self.hints.types.push((name.to_owned(), data_type));
        self
    }

    /// The number of rows from which the types of text files are detected. `usize::MAX` reads all rows.
    ///
    /// The default is 10,000 rows, and the first 32 MiB can still widen integers to floats and dates to times, or add fields of JSON.
    /// A column without a value in those rows gets the type of its first values, if they come within 256 MiB.
    pub fn sample_rows(mut self, rows: usize) -> Self {
        self.hints.sampled_rows = rows.max(1);
        self.look_ahead_bytes = 0;
        self
    }

    /// Leaves out the rows of CSV and JSON that cannot be read, and counts them. All columns are then checked, even unused ones.
    ///
    /// A number or field after the sampled rows is still an error if it is valid, but the guessed types do not cover it. To skip stray
    /// texts among numbers, give the [type](Self::column_type).
    pub fn skip_bad_rows(mut self, counter: &BadRows) -> Self {
        self.settings.skips_bad_rows = true;
        self.bad_rows = Some(counter.clone());
        self
    }

    /// The encoding of text, by its [label](https://encoding.spec.whatwg.org/#names-and-labels), such as `windows-1252` or `shift_jis`.
    /// The default is UTF-8, or UTF-16 with a byte order mark.
    pub fn encoding(mut self, label: &str) -> Self {
        self.settings.encoding = Some(label.to_owned());
        self
    }

    /// The delimiter of CSV. By default it is one of `,`, `;`, `|` and the tab.
    pub fn delimiter(mut self, delimiter: u8) -> Self {
        self.hints.delimiter = Some(delimiter);
        self
    }

    /// The quote of CSV; `"` by default. With `None`, quotes are ordinary characters.
    pub fn quote(mut self, quote: Option<u8>) -> Self {
        self.hints.quote = quote;
        self
    }

    /// The character that escapes a quote within a quoted CSV field, such as `\`. By default, such a quote is written twice.
    pub fn escape(mut self, escape: u8) -> Self {
        self.hints.escape = Some(escape);
        self
    }

    /// Whether each CSV file has a header with the column names. By default it has one, and a first row that
    /// looks like the others is an error. Without a header, the names are `column_1` and so on.
    pub fn header(mut self, has_header: bool) -> Self {
        self.hints.has_header = Some(has_header);
        self
    }

    /// The number of lines to skip before the CSV header. By default, the lines that are clearly a title or a comment are skipped.
    pub fn skip_lines(mut self, lines: usize) -> Self {
        self.hints.skipped_lines = Some(lines);
        self
    }

    /// A row of CSV with too few fields gets nulls for the last columns. By default it is a bad row.
    pub fn pad_short_rows(mut self) -> Self {
        self.settings.pads_rows = true;
        self
    }

    /// Texts that mean null in each CSV column. An empty field always means null. So do `NA`, `N/A`, `#N/A`, `null`, `None`, `\N`, `-` and
    /// `?` in a column that has no other texts.
    pub fn null_texts(mut self, texts: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.settings.null_texts = crate::owned(texts);
        self
    }

    /// Whether numbers in CSV are written as `1.234,5`, and not as `1,234.5`. By default the values decide; an ambiguous column is an error.
    pub fn decimal_comma(mut self, has_decimal_comma: bool) -> Self {
        self.hints.has_decimal_comma = Some(has_decimal_comma);
        self
    }

    /// The [format](https://docs.rs/chrono/latest/chrono/format/strftime) of dates in CSV, such as `%d/%m/%Y`. A time can follow the date.
    /// By default the values decide; a column that allows two readings, such as `01/02/2024`, is an error.
    pub fn date_format(mut self, format: &str) -> Self {
        self.hints.date_format = Some(format.to_owned());
        self
    }

    fn list(&self) -> crate::Result<Vec<list::Listed>> {
        let listed = concurrently(&self.locations()?, |location| list::files(location, self.settings.format))?;
        let listed: Vec<_> = listed.into_iter().flatten().collect();
        self.listings.lock().add(&listed);
        Ok(listed)
    }

    /// Whether a file that was listed has disappeared since then.
    pub(crate) fn has_lost_file_since(&self, then: Instant) -> bool {
        self.list().is_ok() && self.listings.lock().last_loss.is_some_and(|loss| loss >= then)
    }

    pub(crate) fn locations(&self) -> crate::Result<Vec<Location>> {
        self.paths.iter().map(|path| Location::parse(path, &self.store_options)).collect()
    }
}

/// Counts the rows that [`Files::skip_bad_rows`] leaves out. Each run adds the bad rows of the blocks that it has read.
///
/// Its clones share one count. [`Files`] has an example.
#[derive(Clone, Debug, Default)]
pub struct BadRows(Arc<Mutex<Skipped>>);

impl BadRows {
    /// The number of rows.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.lock().count
    }

    /// The file, the line and the cause for up to 100 of the rows.
    #[must_use]
    pub fn examples(&self) -> Vec<String> {
        self.0.lock().examples.clone()
    }

    pub(crate) fn add(&self, skipped: &Skipped) {
        self.0.lock().add(skipped);
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Skipped {
    count: u64,
    examples: Vec<String>,
}

impl Skipped {
    const EXAMPLES_MAX: usize = 100;

    pub(crate) fn add(&mut self, more: &Self) {
        self.count += more.count;
        let room = Self::EXAMPLES_MAX - self.examples.len();
        self.examples.extend(more.examples.iter().take(room).cloned());
    }
}
