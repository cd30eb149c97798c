//! Conditions, lists, first points, repeats, and the texts of the CSV.

use actinic_tune::{reporting, Reporter};

use super::*;

/// A search with scores that are ready at once.
fn search(tuner: &Tuner, score: impl Fn(&Config) -> f64) -> Results {
    tuner.run(function(|config| actinic::put(score(&config)).unwrap())).unwrap()
}

fn distinct(results: &Results) -> usize {
    results.trials.iter().map(|trial| format!("{:?}", trial.config)).collect::<BTreeSet<_>>().len()
}

#[test]
fn tpe_finds_the_model_family_that_needs_most_tuning() {
    // The lowest loss, its rise with the distance from the best settings, and the number of these.
    const FAMILIES: [(f64, f64, usize); 3] = [(0.3, 0.3, 2), (0.2, 1.0, 2), (0.0, 3.0, 3)];
    const BEST: [(&str, f64); 3] = [("x", 0.2), ("y", 0.75), ("z", 0.6)];
    let _rt = Runtime::init().unwrap();
    let own = |count: usize| BEST[..count].iter().fold(Space::new(), |space, (name, _)| space.uniform(name, 0.0, 1.0));
    let space = (0..3).zip(FAMILIES).fold(Space::new().choice("family", 0..3), |space, (family, (.., count))| {
        space.when("family", [family], own(count))
    });
    let loss = |config: &Config| {
        let (lowest, rise, count) = FAMILIES[config.int("family") as usize];
        assert_eq!(config.0.len(), 1 + count);
        lowest + rise * BEST[..count].iter().map(|(name, best)| (config.float(name) - best).powi(2)).sum::<f64>()
    };
    let run = |method: Search| {
        let tuner = |seed| Tuner::minimize(space.clone()).search(method).seed(seed).concurrency(1);
        let all: Vec<Results> = (0..20).map(|seed| search(&tuner(seed), loss)).collect();
        let wins = all.iter().filter(|results| results.best().unwrap().config.int("family") == 2).count();
        (wins, all.iter().map(best).sum::<f64>())
    };
    let tpe = run(Search::Tpe);
    let random = run(Search::Random);
    assert!(tpe.0 >= 19 && tpe.0 >= random.0 && tpe.1 < random.1 / 3.0, "{tpe:?}, {random:?}");
}

/// 2 × (1 + 3 + (1 + 4 + 1) × 3) configurations.
fn tree() -> Space {
    let network = Space::new().int("layers", 1, 3).when("layers", [2], Space::new().int("width", 5, 8));
    Space::new()
        .choice("model", ["mean", "forest", "network"])
        .choice("scaled", [true, false])
        .when("model", ["forest", "network"], Space::new().int("bags", 1, 3))
        .when("model", ["network"], network)
}

fn is_in_tree(config: &Config) -> bool {
    let has = |name: &str| config.0.contains_key(name);
    has("bags") == (config.text("model") != "mean")
        && has("layers") == (config.text("model") == "network")
        && has("width") == (has("layers") && config.int("layers") == 2)
}

#[test]
fn no_trial_repeats_while_the_space_has_untried_points() {
    let _rt = Runtime::init().unwrap();
    let flat = Space::new().int("a", 0, 9).int("b", 0, 4).choice("c", [0, 1, 2]);
    for method in [Search::Grid, Search::Random, Search::Tpe] {
        let firsts = [Config::default().with("b", 3), Config::default().with("model", "network")];
        for ((space, size), first) in [(flat.clone(), 150), (tree(), 44)].into_iter().zip(firsts) {
            let folder = tempfile::tempdir().unwrap();
            let tuner = Tuner::minimize(space).search(method).try_first(first).concurrency(4).folder(folder.path());
            // The second and the third search resume.
            for trials in [size / 2, size, size + 5] {
                let results = search(&tuner.clone().trials(trials), |config| format!("{config:?}").len() as f64);
                assert_eq!((results.trials.len(), distinct(&results)), (trials, trials.min(size)), "{method:?}");
            }
        }
    }
}

#[test]
fn grids_and_populations_follow_the_conditions() {
    let _rt = Runtime::init().unwrap();
    let grid = search(&Tuner::minimize(tree()).search(Search::Grid), |_| 0.0);
    assert_eq!((grid.trials.len(), distinct(&grid)), (44, 44));
    assert!(grid
        .csv()
        .starts_with("trial,status,steps,score,model,scaled,bags,layers,width,error\n0,finished,1,0,mean,true,,,,\n"));
    assert!(grid.trials.iter().all(|trial| is_in_tree(&trial.config)));
    let population = Tuner::maximize(tree()).scheduler(Scheduler::Pbt { interval: 1 }).trials(8).steps(40);
    let evolved = search(&population, |config| {
        assert!(is_in_tree(config), "{config:?}");
        config.0.len() as f64
    });
    assert_eq!(best(&evolved), 5.0);
}

#[test]
fn first_points_come_first_and_values_can_be_lists() {
    let _rt = Runtime::init().unwrap();
    let space = Space::new().choice("hidden", [vec![8], vec![64, 32], vec![]]).log_uniform("rate", 1e-6, 1.0);
    let whole = Config::default().with("hidden", [8]).with("rate", 0.003);
    let tuner = Tuner::maximize(space).search(Search::Tpe).concurrency(1).try_first(whole.clone());
    let tuner = tuner.try_first(Config::default().with("rate", 1.0));
    let results = search(&tuner, |config| config.list::<f64>("hidden").iter().sum());
    assert_eq!(results.trials[0].config, whole);
    assert_eq!((results.trials[1].config.float("rate"), results.trials[1].config.0.len()), (1.0, 2));
    assert_eq!(results.best().unwrap().config.list::<usize>("hidden"), [64, 32]);
    assert!(results.trials.iter().filter(|trial| trial.score() == Some(96.0)).count() > 50, "{}", results.csv());
}

#[test]
fn invalid_conditions_and_first_points_are_refused() {
    let rt = Runtime::init().unwrap();
    let x = || Space::new().uniform("x", 0.0, 1.0);
    let n = || Space::new().int("n", 1, 3);
    let first = |space, name: &str, value: i32| Tuner::minimize(space).try_first(Config::default().with(name, value));
    for (tuner, text) in [
        (Tuner::minimize(n().when("m", [1], x())), "`m` has a `when`, so it must be"),
        (Tuner::minimize(x().when("x", [0.5], n())), "`x` has a `when`, so it must be"),
        (Tuner::minimize(n().when("n", [4], x())), "none of its values"),
        (Tuner::minimize(n().when("n", [0; 0], x())), "without values"),
        (Tuner::minimize(n().when("n", [1], n())), "`n` is in the space twice"),
        (Tuner::minimize(n().when("n", [1, 2], x()).when("n", [2], x())), "`x` is in the space twice"),
        (Tuner::minimize(n().when("n", [1], Space::new().int("k", 1, 0))), "`k` needs the lower bound first"),
        (Tuner::minimize(n().when("n", [1], x())).search(Search::Grid), "`x` is continuous"),
        (first(n(), "n", 4), "is not in Int(1, 3)"),
        (first(x(), "x", 2), "is not in Uniform"),
        (first(n().when("n", [1], x()), "x", 1), "does not meet its condition"),
        (Tuner::minimize(n()).time_limit(Duration::ZERO), "more than zero"),
    ] {
        let error = tuner.run(function(|_| rt.put(0.0).unwrap())).unwrap_err();
        assert!(matches!(error, Error::Invalid(_)) && error.to_string().contains(text), "{error}");
    }
}

#[remote]
fn with_formulas(config: Config, mut reporter: Reporter) -> Result<(), String> {
    let metrics = [("score", -1.5), ("@sum", -2e-3), ("-n", config.float("-n"))];
    reporter.report(metrics, Bytes::new()).map_err(|error| error.to_string())?;
    Err("no\n=1+1".to_owned())
}

// Guarantee: The results of a search have no formulas.
#[test]
fn texts_in_the_csv_are_no_formulas() {
    let _rt = Runtime::init().unwrap();
    let texts = ["=1+1", "+1", "-a", "@b", "\t=c", " =d", "e;=f", "g-h"];
    let space = Space::new().choice("=name", texts).int("-n", -3, -3).choice("x", [-0.25]);
    let tuner = Tuner::minimize(space).search(Search::Grid);
    let results = tuner.run(reporting("score", |config, reporter| with_formulas.remote(config, reporter))).unwrap();
    let csv = results.csv();
    let mut reader = csv::Reader::from_reader(csv.as_bytes());
    let header =
        ["trial", "status", "steps", "score", "'=name", "'-n", "x", "metric.-n", "'@sum", "metric.score", "error"];
    assert_eq!(reader.headers().unwrap(), &header[..]);
    let rows: Vec<csv::StringRecord> = reader.records().map(Result::unwrap).collect();
    let inert = ["'=1+1", "'+1", "'-a", "'@b", "\t'=c", " '=d", "e;'=f", "g-h"];
    assert_eq!(rows.iter().map(|row| &row[4]).collect::<Vec<_>>(), inert);
    assert_eq!([3, 5, 6, 7, 8].map(|at| &rows[0][at]), ["-1.5", "-3", "-0.25", "-3", "-0.002"]);
    assert!(rows[0][10].ends_with("no\n'=1+1"), "{csv}");
    assert_eq!(serde_json::from_str::<Vec<Trial>>(&results.json()).unwrap(), results.trials);
}
