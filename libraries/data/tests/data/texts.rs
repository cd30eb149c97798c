//! Text files as people save them.

use actinic_data::{
    arrow::datatypes::{Field, Schema},
    BadRows, Compression, Files, Output,
};

use super::*;

const CLEAN: &str = "city,code,day,price,count\nKöln,01234,2024-03-15,1234.5,9\nOslo,90210,2024-01-02,0.25,\n";
const EXPECTED: &str = "city:Utf8 code:Utf8 day:Date32 price:Float64 count:Int64 \
                        | Köln 01234 2024-03-15 1234.5 9 | Oslo 90210 2024-01-02 0.25 null";

fn read(name: &str, content: impl AsRef<[u8]>, options: impl FnOnce(Files) -> Files) -> (Dataset, tempfile::TempDir) {
    let folder = folder_of([(name, content)]);
    let files = if name.contains(".jsonl") { Files::json_lines(folder.path()) } else { Files::csv(folder.path()) };
    (Dataset::read(options(files)), folder)
}

fn csv(content: impl AsRef<[u8]>) -> String {
    shown(&read("a.csv", content, |files| files).0)
}

#[test]
fn everyday_forms_give_the_result_of_a_clean_file() {
    let _rt = Runtime::init().unwrap();
    let each_field = |wrap: fn(&str) -> String| -> String {
        CLEAN.lines().map(|line| line.split(',').map(wrap).collect::<Vec<_>>().join(",") + "\n").collect()
    };
    let german = CLEAN.replace(',', ";").replace("1234.5", "1.234,5").replace("0.25", "0,25");
    let forms = [
        CLEAN.to_owned(),
        CLEAN.replace(',', "\t"),
        CLEAN.replace(',', "|"),
        CLEAN.replace(',', ", "),
        CLEAN.replace('\n', "\r\n"),
        CLEAN.replace('\n', "\r"),
        CLEAN.replace('\n', ",\n"),
        CLEAN.replace('\n', "\n\n  \n"),
        CLEAN.trim_end().to_owned(),
        CLEAN.replace("0.25,", "0.25,NA"),
        CLEAN.replace("1234.5", "\"1,234.50\""),
        CLEAN.replace("2024-03-15", "15/03/2024").replace("2024-01-02", "2/1/2024"),
        CLEAN.replace("2024-03-15", "3/15/2024").replace("2024-01-02", "1/2/2024"),
        CLEAN.replace("2024-03-15", "\"Mar 15, 2024\"").replace("2024-01-02", "\"January 2, 2024\""),
        german.replace("2024-03-15", "15.03.2024").replace("2024-01-02", "02.01.2024"),
        format!("\u{feff}sep=;\n{german}"),
        format!("Sales report\nMarch, 2024\n\n{CLEAN}"),
        format!("Sales report,,,,\n,,,,\n{CLEAN}"),
        format!("# exported; do not edit\n{CLEAN}"),
        format!("# made by a tool, in March, for us, at noon, in full\n{CLEAN}"),
        each_field(|field| format!("\"{field}\"")),
        each_field(|field| format!(" {field} ")),
    ];
    for form in forms {
        assert_eq!(csv(&form), EXPECTED, "{form}");
    }
    assert_eq!(csv(format!("\u{feff}{CLEAN}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()), EXPECTED);
    let latin: Vec<u8> = CLEAN.chars().map(|letter| letter as u8).collect();
    let (unknown, _folder) = read("a.csv", &latin, |files| files);
    assert_fails(&unknown, &["a.csv: line 2", "`city`", "Files::encoding"]);
    assert_eq!(unknown.select(["price"]).collect().unwrap().num_rows(), 2);
    assert_eq!(shown(&read("a.csv", &latin, |files| files.encoding("windows-1252")).0), EXPECTED);
    assert_eq!(shown(&read("a.csv", format!("\u{feff}{CLEAN}"), |files| files.encoding("windows-1252")).0), EXPECTED);
}

#[track_caller]
fn assert_refused(content: &str, parts: &[&str]) {
    assert_fails(&read("a.csv", content, |files| files).0, parts);
}

#[test]
fn values_with_two_readings_are_an_error_that_shows_both() {
    let _rt = Runtime::init().unwrap();
    assert_refused(
        "day\n01/02/2024\n",
        &["`day`", "2024-02-01 with `Files::date_format(\"%d/%m/%Y\")`", "2024-01-02 with"],
    );
    assert_refused("n\n\"1,234\"\n", &["`n`", "is 1234 with `Files::decimal_comma(false)`, and 1.234 with"]);
    assert_refused("ids,n\n\"1,2\",1\n3,2\n", &["`ids`", "is a text with", "and 1.2 with"]);
    assert_refused("n;x\n1.234;0,5\n", &["`n`", "is 1.234 with", "and 1234 with"]);
    assert_refused("id;n\n1;1.200\n2;950\n", &["`n`", "is 1.2 with", "and 1200 with"]);
    assert_refused("0.25,0.5\n0.75,1.5\n", &["`0.25` is a value with `Files::header(false)`", "`header(true)`"]);
    assert_refused("2024-03-01,apple,3\n2024-03-02,pear,4\n", &["`2024-03-01` is a value with"]);
    assert_refused("apple,3\npear,4\n", &["`3` is a value with"]);
    assert_eq!(csv("land,2023,2024-01-31\nPeru,7,8\n"), "land:Utf8 2023:Int64 2024-01-31:Int64 | Peru 7 8");
    assert_eq!(csv(",0,1\n0,7,8\n").split(" | ").last(), Some("0 7 8"));
    assert_eq!(csv("0,1\n7,8\n"), "0:Int64 1:Int64 | 7 8");
    assert_eq!(shown(&read("a.csv", "2023,2024\n7,8\n", |files| files.header(true)).0), "2023:Int64 2024:Int64 | 7 8");
    let (unused, _folder) = read("a.csv", "day,n\n01/02/2024,1\n", |files| files);
    assert_eq!(shown(&unused.select(["n"])), "n:Int64 | 1");
    let (texts, _folder) = read("a.csv", "day,ids\n01/02/2024,\"1,2\"\n", |files| {
        files.column_type("day", DataType::Utf8).decimal_comma(false)
    });
    assert_eq!(shown(&texts), "day:Utf8 ids:Utf8 | 01/02/2024 1,2");
    assert_eq!(
        csv("tel,v,land\n+4712,1.2.3,NA\n7,1.2.4,DE\n"),
        "tel:Utf8 v:Utf8 land:Utf8 | +4712 1.2.3 NA | 7 1.2.4 DE"
    );
    assert_eq!(csv("day,km\n12/15/23,1\n1/31/24,2\n"), "day:Utf8 km:Int64 | 12/15/23 1 | 1/31/24 2");
    assert_eq!(csv("n\n1\n\"\"\n2\n"), "n:Int64 | 1 | null | 2");
    assert_eq!(csv("# x,y\n1,2\n"), "# x:Int64 y:Int64 | 1 2");
    assert_eq!(csv("tags\na;b\nc;d\n"), "tags:Utf8 | a;b | c;d");
    assert_eq!(csv("n\n9007199254740993\n0.5\n"), "n:Utf8 | 9007199254740993 | 0.5");
    assert_eq!(csv("at\n2024-03-01T00:30:00+02:00\n"), "at:Timestamp(µs, \"UTC\") | 2024-02-29T22:30:00Z");
    let chosen = |files: Files| files.date_format("%d/%m/%Y").decimal_comma(true).null_texts(["none"]);
    let (chosen, _folder) = read("a.csv", "day,n,x\n01/02/2024 13:05,\"1,234\",none\n,,a\n", chosen);
    assert_eq!(shown(&chosen), "day:Timestamp(µs) n:Float64 x:Utf8 | 2024-02-01T13:05:00 1.234 null | null null a");
    let (money, _folder) = read("a.csv", "a;b\n0,10;1\n", |files| files.column_type("a", DataType::Decimal128(9, 2)));
    assert_eq!(shown(&money), "a:Decimal128(9, 2) b:Int64 | 0.10 1");
}

#[test]
fn no_column_decides_the_marks_of_another() {
    let _rt = Runtime::init().unwrap();
    assert_refused("lat;price\n48.137;1,50\n", &["`lat`"]);
    let locales = folder_of([("a.csv", "id;p\n1;1,50\n"), ("b.csv", "id;p\n2;2.125\n")]);
    assert_fails(&Dataset::read_csv(&locales), &["b.csv", "`p`", "two readings"]);
    assert_eq!(csv("lat;price\n48.137;1,50\n48.1;2\n"), "lat:Float64 price:Float64 | 48.137 1.5 | 48.1 2.0");
    assert_refused("score\ttags\n1.250\t1,2\n3.125\t3,10\n", &["`tags`"]);
    assert_refused("n\tx\n1.250\t0,50\n", &["`n`"]);

    let bad = BadRows::default();
    let money =
        |name: &'static str| |files: Files| files.column_type(name, DataType::Decimal128(9, 2)).skip_bad_rows(&bad);
    let (stray, _folder) = read("a.csv", "id;p\n1;1,50\n2;2,75\n3;open\n", money("p"));
    assert_eq!((shown(&stray), bad.count()), ("id:Int64 p:Decimal128(9, 2) | 1 1.50 | 2 2.75".to_owned(), 1));
    let text = "q;price\n1.234;1,50\nn.a.;2,75\n";
    assert_fails(&read("a.csv", text, money("q")).0, &["`q`", "decimal_comma"]);
    let (chosen, _folder) = read("a.csv", text, |files| money("q")(files).decimal_comma(true));
    assert_eq!(shown(&chosen.select(["q"])), "q:Decimal128(9, 2) | 1234.00");
    let (days, _folder) =
        read("a.csv", "t\n15.03.2024\nopen\n", |files| files.column_type("t", DataType::Date32).skip_bad_rows(&bad));
    assert_eq!(shown(&days), "t:Date32 | 2024-03-15");
}

#[test]
fn ordinary_files_need_no_option() {
    let _rt = Runtime::init().unwrap();
    assert_eq!(csv(",text\na,hello\nb,world\nc,42\n"), ":Utf8 text:Utf8 | a hello | b world | c 42");
    let last = |name: &str, text: String| shown(&read(name, text, |files| files).0.skip(10_500));
    let late = format!("n,t\n{}2.5,2024-01-02 13:45\n", "1,2024-01-01\n".repeat(10_500));
    assert_eq!(last("a.csv", late), "n:Float64 t:Timestamp(µs) | 2.5 2024-01-02T13:45:00");
    let late = "{\"n\":1}\n".repeat(10_500) + r#"{"n":2.5,"new":true}"#;
    assert_eq!(last("a.jsonl", late), "n:Float64 new:Boolean | 2.5 true");

    let item = "{\r\n  \"a\": [1,\n2],\n  \"s\": \"], \\\"{\\\\\"\n}";
    let array = format!("\u{feff} [\n{}\n]\n", vec![item; 200].join(",\n"));
    let (items, _folder) = read("a.jsonl", &array, |files| files);
    let items = items.block_bytes(1_024);
    assert_eq!(
        (items.count().unwrap(), shown(&items.skip(199))),
        (200, "a:List(Int64) s:Utf8 | [1, 2] ], \"{\\".to_owned())
    );
    assert_fails(&read("a.jsonl", array.trim_end().trim_end_matches(']'), |files| files).0, &["cut off"]);
    let indented = "{\n  \"a\": [\n    {\n      \"b\": 1\n    },\n    {\n      \"b\": 2\n    }\n  ]\n}\n".repeat(6_000);
    assert_eq!(read("a.jsonl", indented, |files| files).0.block_bytes(50_000).collect().unwrap().num_rows(), 6_000);
    assert_eq!(read("a.jsonl", "[]", |files| files).0.count().unwrap(), 0);
}

#[test]
fn ids_as_keys_become_a_map() {
    let _rt = Runtime::init().unwrap();
    let out = tempfile::tempdir().unwrap();
    let text: String =
        (0..3_000).map(|id| format!("{{\"id\":{id},\"scores\":{{\"u{id}\":{}}}}}\n", id as f64 / 2.0)).collect();
    let (rows, _folder) = read("a.jsonl", text, |files| files);
    rows.write_parquet(&out).unwrap();
    let score =
        Dataset::read_parquet(&out).with_column("score", col("scores").field("u7")).filter(!col("score").is_null());
    assert_eq!(shown(&score.drop(["scores"])), "id:Int64 score:Float64 | 7 3.5");
    let at_top: String = (0..11_000).map(|id| format!("{{\"u{id}\":1}}\n")).collect();
    assert_fails(&read("a.jsonl", at_top, |files| files).0, &["rare fields", "Files::schema"]);
}

#[test]
fn a_bad_row_names_its_line_and_can_be_skipped() {
    let _rt = Runtime::init().unwrap();
    let good = "1,\"a\nb\"\n".repeat(300);
    let rows =
        [("2,\"cut off", "Files::quote"), ("2", "pad_short_rows"), ("2,a,b", "3 fields"), ("two,a", "column_type")];
    for (row, advice) in rows {
        let text = format!("id,note\n{good}{row}\n3,\"c\"\n{good}");
        let (strict, _folder) = read("a.csv", &text, |files| files.sample_rows(10));
        assert_fails(&strict.block_bytes(1_024), &["a.csv: line 602", advice, "skip_bad_rows"]);
        let bad = BadRows::default();
        let (lenient, _folder) = read("a.csv", &text, |files| files.sample_rows(10).skip_bad_rows(&bad));
        assert_eq!((lenient.block_bytes(1_024).count().unwrap(), bad.count()), (601, 1), "{row}");
        assert!(bad.examples()[0].contains("line 602"));
    }
    let (late, _folder) = read("a.csv", "n\n5\n5.5\n", |files| files.sample_rows(1).skip_bad_rows(&BadRows::default()));
    assert_fails(&late, &["line 3", "column_type"]);
    let inches = "id\ttext\n1\t\"Well, it ends\n2\tb\n3\ta 5\" nail\n4\td\n";
    assert_fails(&read("a.tsv", inches, |files| files).0, &["line 2", "Files::quote(None)"]);
    assert_eq!(read("a.tsv", inches, |files| files.quote(None)).0.count().unwrap(), 4);
    let (escaped, _folder) = read("a.csv", "a,b\n\"x\\\"y\"\n", |files| files.escape(b'\\').pad_short_rows());
    assert_eq!(shown(&escaped), "a:Utf8 b:Null | x\"y null");
}

#[test]
fn json_keeps_each_value_and_ignores_unused_fields() {
    let _rt = Runtime::init().unwrap();
    let json = |text: &str| shown(&read("a.jsonl", text, |files| files).0);
    assert_eq!(
        json("{\"h\":18446744073709551001}\n{\"h\":18446744073709551002}"),
        "h:UInt64 | 18446744073709551001 | 18446744073709551002"
    );
    assert_eq!(json("{\"m\":{\"k\":1}}\n\n{\"m\":\"none\"}\n"), "m:Utf8 | {\"k\":1} | none");
    assert_eq!(json("{\"a\":[{\"x\":1},null]}"), "a:List(Struct(\"x\": Int64)) | [{x: 1}, null]");
    assert_eq!(json("{\"a\":[1,NaN,\"0E9999\"]}\n{\"a\":\"x\"}"), "a:Utf8 | [1,NaN,\"0E9999\"] | x");
    assert_eq!(json("{\"x\":NaN,\"y\":\"NaN\"}\n{\"x\":-Infinity}"), "x:Float64 y:Utf8 | NaN NaN | -inf null");
    assert_eq!(
        read("a.jsonl", format!("{{\"a\":{}1{}}}", "[".repeat(5_000), "]".repeat(5_000)), |files| files)
            .0
            .collect()
            .unwrap()
            .num_rows(),
        1
    );

    let text = "{\"a\":1,\"n\":[1]}\n{\"a\":2,\"b\":3}\n{\"a\":3,\"n\":[0.5]}\n";
    let (late, _folder) = read("a.jsonl", text, |files| files.sample_rows(1));
    assert_fails(&late, &["line 2", "`b`", "sample_rows"]);
    assert_fails(&late.clone().select(["n"]), &["line 3", "0.5"]);
    assert_eq!(shown(&late.select(["a"])), "a:Int64 | 1 | 2 | 3");
    let schema = Arc::new(Schema::new(vec![Field::new("b", DataType::Int8, true)]));
    assert_eq!(shown(&read("a.jsonl", text, |files| files.schema(schema)).0), "b:Int8 | null | 3 | null");
    assert_fails(&read("a.jsonl", "{\"a\":1}\n\n\n{\"a\":\n{\"a\":2}\n", |files| files).0, &["line 4", "invalid JSON"]);
}

#[test]
fn written_texts_come_back_unchanged() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let texts = ["", " ", "=1+1", "a\"b,\n", "01234"].map(|text| Some(text.to_owned()));
    let rows: Vec<(Option<String>, i64)> = texts.into_iter().chain([None]).cycle().zip(-3..900).collect();
    #[derive(serde::Serialize)]
    struct Pair<'a> {
        text: &'a Option<String>,
        n: i64,
    }
    let dataset = Dataset::from_rows(&rows.iter().map(|(text, n)| Pair { text, n: *n }).collect::<Vec<_>>()).unwrap();
    for (at, compression) in [Compression::None, Compression::Gzip, Compression::Zstd].into_iter().enumerate() {
        let out = folder.path().join(at.to_string());
        dataset.write(Output::csv(&out).compression(compression)).unwrap();
        let read = Dataset::read_csv(&out).block_bytes(1_024).rows().unwrap();
        assert_eq!(read.collect::<Result<Vec<(Option<String>, i64)>, _>>().unwrap(), rows);
    }
    dataset.limit(3).write(Output::csv(folder.path().join("sheet")).for_spreadsheets()).unwrap();
    let sheet = fs::read_to_string(&parts_in(folder.path().join("sheet"))[0]).unwrap();
    assert_eq!(sheet, "\u{feff}text,n\n\"\",-3\n\" \",-2\n'=1+1,-1\n");
}

#[test]
fn an_endless_line_and_a_workbook_are_refused() {
    let _rt = Runtime::init().unwrap();
    let folder = folder_of([("endless", "a\nbc")]);
    fs::File::options().append(true).open(folder.path().join("endless")).unwrap().set_len(1 << 40).unwrap();
    assert_fails(&Dataset::read(Files::lines(folder.path())), &["line 2", "64 MiB"]);
    assert_fails(&read("a.csv", b"PK\x03\x04\xff..", |files| files).0, &["ZIP"]);
    assert_fails(&read("a.csv", b"BZh11AY&SY\xff.", |files| files).0, &["bzip2"]);
    assert_fails(&read("a.csv", b"a\0,\0b\0", |files| files).0, &["UTF-16"]);
    assert_eq!(csv("BZh,MZ\n1,2\n"), "BZh:Int64 MZ:Int64 | 1 2");
}

#[test]
fn fields_of_each_length_end_at_their_delimiters() {
    let _rt = Runtime::init().unwrap();
    let row = |length: usize| ["a".repeat(length + 1), format!("b,{length}"), "c".repeat(140 - length)];
    let lines = (0..140).map(row).map(|[a, b, c]| format!("{a},\"{b}\",,{c}\r\n{a},b,,{c}\n"));
    let folder = folder_of([("a.csv", "a,b,none,c\n".to_owned() + &lines.collect::<String>())]);
    let read = Dataset::read_csv(&folder).select(["a", "b", "c"]).rows::<(String, String, String)>().unwrap();
    let expected = (0..140).map(row).flat_map(|[a, b, c]| [(a.clone(), b, c.clone()), (a, "b".to_owned(), c)]);
    assert_eq!(read.map(Result::unwrap).collect::<Vec<_>>(), expected.collect::<Vec<_>>());
}
