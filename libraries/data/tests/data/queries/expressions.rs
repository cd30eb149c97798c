//! Random expressions as SQL, and as an `Expr` if they are for the methods.

use actinic_data::{call, col, lit, when, Expr};

use super::{CENTS, TEXTS};

#[derive(Clone)]
pub(super) struct Term(pub(super) String, pub(super) Expr);

pub(super) struct Terms<'a> {
    pub(super) random: &'a mut fastrand::Rng,
    /// The first letters of the tables in scope.
    pub(super) tables: &'a str,
    pub(super) is_for_methods: bool,
}

fn only_sql(text: String) -> Term {
    Term(format!("({text})"), Expr::sql(&text))
}

fn binary(Term(left, a): Term, sign: &str, Term(right, b): Term) -> Term {
    let expr = match sign {
        "+" => a + b,
        "-" => a - b,
        "*" => a * b,
        "/" => a / b,
        "AND" => a & b,
        "OR" => a | b,
        "=" => a.eq(b),
        "<>" => a.ne(b),
        "<" => a.lt(b),
        "<=" => a.le(b),
        ">" => a.gt(b),
        _ => a.ge(b),
    };
    Term(format!("({left} {sign} {right})"), expr)
}

fn function(name: &str, arguments: &[Term]) -> Term {
    let texts: Vec<&str> = arguments.iter().map(|term| &*term.0).collect();
    Term(format!("{name}({})", texts.join(", ")), call(name, arguments.iter().map(|term| term.1.clone())))
}

impl Terms<'_> {
    pub(super) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.random.usize(..all.len())]
    }

    /// One of the columns with these letters.
    pub(super) fn column(&mut self, letters: &str) -> Term {
        let [table, letter] = [self.tables, letters].map(|all| char::from(self.pick(all.as_bytes())));
        Term(format!("{table}_{letter}"), col(&format!("{table}_{letter}")))
    }

    pub(super) fn price(&mut self) -> Term {
        let price = self.pick(&CENTS) as f64 / 100.0;
        Term(format!("({price:?})"), lit(price))
    }

    pub(super) fn comparison(&mut self) -> &'static str {
        self.pick(&["=", "=", "<>", "<", "<=", ">", ">="])
    }

    fn case(&mut self, depth: u32, value: fn(&mut Self, u32) -> Term) -> Term {
        let Term(a, condition) = self.condition(depth);
        let Term(b, then) = value(self, depth);
        let Term(c, other) = value(self, depth);
        Term(format!("(CASE WHEN {a} THEN {b} ELSE {c} END)"), when(condition, then, other))
    }

    pub(super) fn number(&mut self, depth: u32) -> Term {
        let inner = depth.saturating_sub(1);
        match self.random.u8(..if depth == 0 { 6 } else { 18 }) {
            0..=3 => self.column("inffdd"),
            4 => self.random.choice([1, 2, 100]).map(|number| Term(number.to_string(), lit(number))).unwrap(),
            // In arithmetic, the constant of a method is a float.
            5 if self.is_for_methods => self.column("f"),
            5 => self.price(),
            6..=9 => binary(self.number(inner), self.pick(&["+", "-", "*"]), self.number(inner)),
            // The methods divide integers as floats.
            10 | 11 if self.is_for_methods => {
                let Term(a, left) = self.number(inner);
                let Term(b, right) = self.number(inner);
                Term(format!("(CAST({a} AS DOUBLE) / {b})"), left / right)
            }
            10 | 11 => binary(self.number(inner), "/", self.number(inner)),
            12 => function("coalesce", &[self.number(inner), self.number(inner)]),
            13 => self.case(inner, Self::number),
            14 => function("abs", &[self.number(inner)]),
            15 => function(self.pick(&["greatest", "least", "nullif"]), &[self.column("ifd"), self.number(0)]),
            _ => {
                let [number, whole, date, other, text, price] =
                    ["ifd", "in", "t", "t", "s", "fd"].map(|of| self.column(of).0);
                let all = [
                    format!("-{number}"),
                    format!("{whole} % 3"),
                    format!("round({price}, 1)"),
                    format!("floor({price})"),
                    format!("ceil({price})"),
                    format!("length({text})"),
                    format!("extract(year FROM {date})"),
                    format!("extract(dow FROM {date})"),
                    format!("{date} - {other}"),
                    format!("CAST({number} AS DOUBLE)"),
                    format!("1.0 * {whole} / 1000000"),
                ];
                only_sql(self.random.choice(all).unwrap())
            }
        }
    }

    pub(super) fn text(&mut self, depth: u32) -> Term {
        let inner = depth.saturating_sub(1);
        match self.random.u8(..if depth == 0 { 3 } else { 9 }) {
            0 | 1 => self.column("s"),
            2 => Some(self.pick(&TEXTS)).map(|text| Term(format!("'{text}'"), lit(text))).unwrap(),
            3 | 4 => function(self.pick(&["upper", "lower", "ltrim", "rtrim", "reverse"]), &[self.text(inner)]),
            5 => function(self.pick(&["coalesce", "concat"]), &[self.text(inner), self.text(inner)]),
            6 => self.case(inner, Self::text),
            _ => {
                let [a, b, whole] = ["s", "s", "n"].map(|of| self.column(of).0);
                let all = [
                    format!("{a} || {b}"),
                    format!("substr({a}, 2, 2)"),
                    format!("replace({a}, 'a', 'x')"),
                    format!("CAST({whole} AS VARCHAR)"),
                ];
                only_sql(self.random.choice(all).unwrap())
            }
        }
    }

    pub(super) fn date(&mut self) -> Term {
        let date = self.column("t");
        let others = [
            format!("{} + INTERVAL '1 month'", date.0),
            format!("{} - INTERVAL '1 day'", date.0),
            format!("{} + INTERVAL '36 hours'", date.0),
            format!("{} + 1", date.0),
            format!("date_trunc('month', {})", date.0),
            "DATE '2024-02-29'".to_owned(),
        ];
        others.into_iter().nth(self.random.usize(..12)).map_or(date, only_sql)
    }

    pub(super) fn condition(&mut self, depth: u32) -> Term {
        let inner = depth.saturating_sub(1);
        match self.random.u8(..if depth == 0 { 12 } else { 17 }) {
            0..=2 => binary(self.column("ffdri"), self.comparison(), self.price()),
            3 | 4 => binary(self.number(inner), self.comparison(), self.number(inner)),
            5 => binary(self.text(inner), self.comparison(), self.text(inner)),
            6 => binary(self.date(), self.comparison(), self.date()),
            7 => binary(self.column("t"), self.comparison(), Term("'2024-02-29'".to_owned(), lit("2024-02-29"))),
            8 => Some(self.column("ifdstb")).map(|of| Term(format!("({} IS NULL)", of.0), of.1.is_null())).unwrap(),
            9 => self.column("b"),
            10 | 11 => {
                let [number, other, text] = ["ffdr", "fdi", "s"].map(|of| self.column(of).0);
                let [a, b] = [self.price().0, self.price().0];
                let not = self.pick(&["", "NOT"]);
                let all = [
                    format!("{number} {not} BETWEEN {a} AND {b}"),
                    format!("{number} {not} IN ({a}, {b})"),
                    format!("{number} {not} IN ({a}, {b}, 0.5, 1, NULL)"),
                    format!("{other} IS {not} DISTINCT FROM {a}"),
                    format!("{text} {not} LIKE '%a%'"),
                    format!("{text} {not} ILIKE 'a_'"),
                ];
                only_sql(self.random.choice(all).unwrap())
            }
            12..=15 => binary(self.condition(inner), self.pick(&["AND", "OR"]), self.condition(inner)),
            _ => Some(self.condition(inner)).map(|of| Term(format!("(NOT {})", of.0), !of.1)).unwrap(),
        }
    }

    pub(super) fn value(&mut self) -> Term {
        match self.random.u8(..8) {
            0 => self.text(2),
            1 => self.date(),
            2 => self.condition(1),
            _ => self.number(2),
        }
    }

    /// A call of an aggregate function with a number as its result.
    pub(super) fn aggregate(&mut self) -> String {
        let number = self.number(1).0;
        let plain = self.column("inf").0;
        let all = [
            "count(*)".to_owned(),
            format!("count({number})"),
            format!("sum({number})"),
            format!("sum({plain})"),
            format!("avg({plain})"),
            format!("min({number})"),
            format!("max({number})"),
            format!("count(DISTINCT {})", self.column("ifdst").0),
            format!("sum({number}) FILTER (WHERE {})", self.condition(0).0),
        ];
        self.random.choice(all).unwrap()
    }
}
