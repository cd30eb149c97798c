//! What Slurm has given to one task of a step, read from the task's environment.

use std::{process::Command, str::FromStr};

const MIB: u64 = 1 << 20;
/// Step ids at or above this value belong to Slurm's own steps, such as a batch script or the shell of `salloc`.
const SPECIAL_STEPS: u32 = 0xffff_fff0;
/// Slurm gives memory per machine, per GPU or per CPU. Each entry has the environment variable, and the field in a job's description.
const MEMORY: [(&str, &str); 3] = [
    ("SLURM_MEM_PER_NODE", "MinMemoryNode="),
    ("SLURM_MEM_PER_GPU", "MemPerTres="),
    ("SLURM_MEM_PER_CPU", "MinMemoryCPU="),
];

#[derive(Debug, PartialEq)]
pub(super) struct Allocation {
    /// A unique id of the step. It also changes when a job is queued again.
    pub(super) step: String,
    pub(super) task: usize,
    pub(super) tasks: usize,
    /// The number of tasks on this machine, including this one.
    pub(super) local_tasks: usize,
    /// Host names or addresses that this machine reaches over the network between the machines. The best one comes first.
    pub(super) hosts: Vec<String>,
    pub(super) cpus: u64,
    /// `None` if Slurm does not allocate memory.
    pub(super) memory_bytes: Option<u64>,
    /// Entries of `CUDA_VISIBLE_DEVICES`.
    pub(super) gpus: Vec<String>,
}

struct Environment<F>(F);

impl<F: Fn(&str) -> Option<String>> Environment<F> {
    fn text(&self, name: &str) -> Option<String> {
        let Self(variable) = self;
        variable(name)
    }

    fn get<T: FromStr>(&self, name: &str) -> Option<T> {
        self.text(name)?.parse().ok()
    }

    fn list(&self, name: &str) -> Vec<String> {
        let text = self.text(name).unwrap_or_default();
        text.split(',').filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }

    /// The GPUs of task `local_task`. The tasks that see the same GPUs get them in turn. Unless Slurm binds GPUs to tasks, all tasks of
    /// the machine see all GPUs.
    fn gpus(&self, local_task: usize, local_tasks: usize) -> Vec<String> {
        let mut visible = self.list("CUDA_VISIBLE_DEVICES");
        visible.retain(|name| name != "NoDevFiles");
        let gpus_on_machine: Option<usize> = self.get("SLURM_GPUS_ON_NODE");
        let is_bound = gpus_on_machine.is_some_and(|count| visible.len() < count);
        let sharers = if is_bound { self.get("SLURM_NTASKS_PER_TRES").unwrap_or(1).max(1) } else { local_tasks };
        visible.into_iter().skip(local_task % sharers).step_by(sharers).collect()
    }
}

impl Allocation {
    /// Returns `None` in a process that `srun` has not started. If `srun` has created the job itself, it sets no variable for memory.
    /// The memory is then read from the job's description, which `describe` returns.
    pub(super) fn of(variable: impl Fn(&str) -> Option<String>, describe: impl FnOnce(u64) -> String) -> Option<Self> {
        let env = Environment(variable);
        let step: u32 = env.get("SLURM_STEP_ID")?;
        if step >= SPECIAL_STEPS {
            return None;
        }
        let job: u64 = env.get("SLURM_JOB_ID")?;
        let restarts: u32 = env.get("SLURM_RESTART_COUNT").unwrap_or(0);
        let local_task: usize = env.get("SLURM_LOCALID")?;
        let local_tasks = env.list("SLURM_GTIDS").len().max(local_task + 1);
        // If a total does not divide evenly, the first tasks of the machine get one more each. Adding `later_tasks` has that effect.
        let later_tasks = local_tasks - 1 - local_task;
        let share = |total: u64| (total + later_tasks as u64) / local_tasks as u64;
        let cpus_of_task = env.get("SLURM_CPUS_PER_TASK");
        let share_of_cpus = env.get("SLURM_CPUS_ON_NODE").map(share);
        let cpus = cpus_of_task.or(share_of_cpus).unwrap_or(1).max(1);
        let gpus = env.gpus(local_task, local_tasks);
        let memory_variables = MEMORY.map(|(name, _)| env.get(name));
        let has_memory_variable = memory_variables.iter().any(Option::is_some);
        let [per_node, per_gpu, per_cpu] =
            if has_memory_variable { memory_variables } else { memory_in(&describe(job)) };
        let candidates_mib = [
            per_node.map(share),
            per_gpu.map(|mib| mib.saturating_mul(gpus.len() as u64)),
            per_cpu.map(|mib| mib.saturating_mul(cpus)),
        ];
        let memory_mib = candidates_mib.into_iter().flatten().find(|mib| *mib > 0);
        let task = env.get("SLURM_PROCID")?;
        let tasks = env.get("SLURM_STEP_NUM_TASKS")?;
        Some(Self {
            step: format!("{job}-{restarts}-{step}"),
            task,
            tasks,
            local_tasks,
            hosts: ["SLURMD_NODENAME", "SLURM_LAUNCH_NODE_IPADDR"].iter().filter_map(|name| env.get(name)).collect(),
            cpus,
            memory_bytes: memory_mib.map(|mib| mib.saturating_mul(MIB)),
            gpus,
        })
    }
}

/// The job as Slurm's controller describes it; empty after an error.
pub(super) fn describe_job(job: u64) -> String {
    let output = Command::new("scontrol").args(["show", "job", &job.to_string()]).output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

/// The value of each [`MEMORY`] field in the description of a job, in MiB.
fn memory_in(description: &str) -> [Option<u64>; 3] {
    MEMORY.map(|(_, field)| {
        let value = description.split_whitespace().find_map(|word| word.strip_prefix(field))?;
        // The size per GPU has a prefix, as in `gres:gpu:600`.
        let size = value.rsplit(':').next()?;
        parse_mib(size)
    })
}

/// Parses a size such as `1.5G`. A size without a unit is in MiB.
fn parse_mib(size: &str) -> Option<u64> {
    let units: [(char, u32); 3] = [('M', 1), ('G', 1 << 10), ('T', 1 << 20)];
    let with_unit = units.into_iter().find_map(|(unit, mib)| size.strip_suffix(unit).map(|number| (number, mib)));
    let (number, mib_per_unit) = with_unit.unwrap_or((size, 1));
    let number: f64 = number.parse().ok()?;
    Some((number * f64::from(mib_per_unit)) as u64)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    /// The allocation of one of two tasks on a machine. The `further` variables replace the default ones.
    fn allocation(local_task: usize, further: &str, description: &str) -> Option<Allocation> {
        let variables =
            format!("JOB_ID=7 STEP_ID=2 STEP_NUM_TASKS=5 GTIDS=3,4 PROCID=4 LOCALID={local_task} {further}");
        let variable = |name: &str| {
            let prefix = format!("{}=", name.trim_start_matches("SLURM_"));
            variables.rsplit(' ').find_map(|word| word.strip_prefix(&prefix)).map(str::to_owned)
        };
        Allocation::of(variable, |_| description.to_owned())
    }

    /// A `part` of the allocation of each of the two tasks.
    fn of_both_tasks<T>(further: &str, description: &str, part: fn(Allocation) -> T) -> [T; 2] {
        [0, 1].map(|task| part(allocation(task, further, description).unwrap()))
    }

    #[test]
    fn only_a_step_of_srun_is_an_allocation() {
        assert_eq!(allocation(0, "RESTART_COUNT=1", "").unwrap().step, "7-1-2");
        assert_eq!(allocation(0, "STEP_ID=", ""), None);
        assert_eq!(allocation(0, "STEP_ID=4294967290", ""), None);
    }

    #[test]
    fn tasks_share_the_cpus_of_their_machine() {
        let cpus = |further| of_both_tasks(further, "", |allocation| allocation.cpus);
        assert_eq!(cpus("CPUS_ON_NODE=5"), [3, 2]);
        assert_eq!(cpus("CPUS_ON_NODE=1"), [1, 1]);
        assert_eq!(cpus("CPUS_ON_NODE=8 CPUS_PER_TASK=2"), [2, 2]);
    }

    #[test]
    fn each_gpu_belongs_to_one_task() {
        let gpus = |further| of_both_tasks(further, "", |allocation| allocation.gpus.join(","));
        assert_eq!(gpus("GPUS_ON_NODE=3 CUDA_VISIBLE_DEVICES=1,2,5"), ["1,5", "2"]);
        // With cgroups, each task has its own GPU as number 0.
        assert_eq!(gpus("GPUS_ON_NODE=2 CUDA_VISIBLE_DEVICES=0"), ["0", "0"]);
        assert_eq!(gpus("GPUS_ON_NODE=2 CUDA_VISIBLE_DEVICES=0 NTASKS_PER_TRES=2"), ["0", ""]);
        assert_eq!(gpus("CUDA_VISIBLE_DEVICES=NoDevFiles"), ["", ""]);
    }

    #[test]
    fn memory_comes_from_the_environment_or_the_job() {
        let mib = |further, description| {
            let second_task = allocation(1, further, description).unwrap();
            second_task.memory_bytes.map(|bytes| bytes / MIB)
        };
        assert_eq!(mib("MEM_PER_NODE=3000", "MinMemoryNode=9G"), Some(1500));
        assert_eq!(mib("MEM_PER_CPU=500 CPUS_PER_TASK=3", ""), Some(1500));
        assert_eq!(mib("", "MinCPUsNode=1 MinMemoryNode=1.50G\n"), Some(768));
        assert_eq!(mib("CUDA_VISIBLE_DEVICES=0,1", "MinMemoryCPU=500M MemPerTres=gres:gpu:600"), Some(600));
        assert_eq!(mib("", "MinMemoryNode=0"), None);
    }
}
