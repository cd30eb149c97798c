//! `rows!`: defines kinds of rows that this crate computes, with their columns.

macro_rules! rows {
    ($(
        #[doc = $doc:literal]
        $name:ident($kind:literal, key($($key:ident),+), sort($sort:literal), brief($brief:literal)) {
            $(#[doc = $about:literal] $field:ident: $type:ty as $of:ident,)+
        }
    )*) => {$(
        #[doc = $doc]
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[non_exhaustive]
        pub struct $name {
            $(#[doc = $about] pub $field: $type,)+
        }

        impl Row for $name {
            const KIND: &'static str = $kind;
            const DOC: &'static str = $doc.trim_ascii();
            const COLUMNS: &'static [Column] =
                &[$(Column { name: stringify!($field), of: ColumnType::$of, doc: $about.trim_ascii() }),+];
            const BRIEF: &'static str = $brief;
            const SORT: &'static str = $sort;

            fn cell(&self, column: usize) -> Value {
                const CELLS: &[fn(&$name) -> Value] = &[$(|row| json!(row.$field)),+];
                CELLS[column](self)
            }

            fn key(&self) -> String {
                json!([$(self.$key),+]).to_string()
            }
        }
    )*};
}

pub(super) use rows;
