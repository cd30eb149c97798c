//! Figure 13: the samples per second and the accuracy of data-parallel SGD, compared with PyTorch's DDP.

use actinic_bench_harness::cluster::Connected;
use actinic_plot::short;
use actinic_train::{
    sgd::{Sgd, Strategy},
    Dataset,
};
use serde::Deserialize;

use crate::{page::Block, programs::NOT_MEASURED, Options, Outcome};

const STRATEGIES: [(&str, Strategy); 3] = [
    ("allreduce", Strategy::AllReduce),
    ("parameter server, 2 shards", Strategy::ParameterServer { shards: 2 }),
    ("asynchronous parameter server, 2 shards", Strategy::AsyncParameterServer { shards: 2 }),
];

/// The result of `peers/ddp.py`, which prints these fields as a JSON array.
#[derive(Deserialize)]
struct DdpResult {
    torch_version: String,
    samples_per_second: f64,
    accuracy: f64,
}

fn ddp(options: &Options, settings: &Sgd, (train, test): &(Dataset, Dataset)) -> Outcome<Option<DdpResult>> {
    let folder = options.out.join("ddp");
    std::fs::create_dir_all(&folder)?;
    for (part, data) in [("train", train), ("test", test)] {
        let features: Vec<u8> = data.features().iter().flat_map(|feature| feature.to_ne_bytes()).collect();
        std::fs::write(folder.join(format!("{part}.features")), features)?;
        std::fs::write(folder.join(format!("{part}.labels")), data.labels())?;
    }
    let settings = serde_json::to_string(settings)?;
    let result = options.python(include_str!("../peers/ddp.py"), &[settings, folder.display().to_string()]);
    std::fs::remove_dir_all(folder)?;
    result
}

fn table(options: &Options, data_name: &str, settings: &Sgd, data: &(Dataset, Dataset)) -> Outcome {
    let cluster = Connected::local(2)?;
    let (train_data, test_data) = data;
    let train = cluster.runtime.put(train_data.clone())?;
    let mut rows = Vec::new();
    for workers in [1, 2] {
        // The total number of samples in a step stays the same, so the accuracy should not change either.
        let settings = Sgd { workers, batch: settings.batch / workers, ..settings.clone() };
        let peer = ddp(options, &settings, data)?;
        let row = |name: &str, rate: f64, accuracy: f64| {
            let ratio = match &peer {
                Some(peer) => format!("{:.2}", rate / peer.samples_per_second),
                None => NOT_MEASURED.to_owned(),
            };
            vec![name.to_owned(), workers.to_string(), short(rate), ratio, format!("{:.1} %", 100.0 * accuracy)]
        };
        let strategies = if workers == 1 { &STRATEGIES[..1] } else { &STRATEGIES[..] };
        for (name, strategy) in strategies {
            let trained = Sgd { strategy: *strategy, ..settings.clone() }.train(&train)?;
            rows.push(row(name, trained.samples_per_second, trained.accuracy(test_data)));
        }
        if let Some(peer) = &peer {
            rows.push(row(&format!("PyTorch {}, DDP", peer.torch_version), peer.samples_per_second, peer.accuracy));
        }
    }
    let Sgd { hidden, batch, epochs, .. } = settings;
    Ok(vec![
        Block::text(format!(
            "{data_name}: {} samples, hidden layers {hidden:?}, {batch} samples a step, {epochs} epochs. Each worker is a process with one \
             thread.",
            train_data.len()
        )),
        Block::table(&["", "workers", "samples a second", "ratio to DDP", "accuracy on other samples"], rows),
    ])
}

pub(crate) fn figure(options: &Options) -> Outcome {
    let settings = Sgd { batch: 64, epochs: options.size(2, 60), ..Sgd::default() };
    let mut blocks = table(options, "Digits", &settings, &Dataset::digits().split(360))?;
    if let Some(folder) = options.peer("fashion-mnist") {
        let train = Dataset::mnist(&folder, "train")?;
        let test = Dataset::mnist(&folder, "t10k")?;
        let settings = Sgd { hidden: vec![256, 128], batch: 256, epochs: 5, ..settings };
        let fashion = table(options, "Fashion-MNIST", &settings, &(train, test))?;
        blocks.extend(fashion);
    } else {
        blocks.push(Block::text(format!("Fashion-MNIST: {NOT_MEASURED}.")));
    }
    Ok(blocks)
}
