"""The content of docs/BENCHMARKS.md: its tables, and the source of each figure."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Step:
    """One execution of a benchmark program."""

    program: str
    selection: str
    timeout_s: int = 60
    # Only paired rows with this text in their names are measured.
    row_filter: str = ""


@dataclass(frozen=True)
class Reference:
    """A peer or floor. Without a step, its figure comes from the step of its row."""

    label: str
    figure: str
    needs: str = ""
    step: Step | None = None


@dataclass(frozen=True)
class Row:
    """An operation. `figure` is its name in the results of `step`, and `needs` names an optional tool."""

    label: str
    step: Step
    figure: str
    references: tuple[Reference, ...] = ()
    needs: str = ""


@dataclass(frozen=True)
class Table:
    """A subject. With `peers`, each peer has a column; otherwise each row has a reference and a ratio."""

    title: str
    text: str
    rows: list[Row]
    peers: tuple[str, ...] = ()


@dataclass(frozen=True)
class Printed:
    """A subject for which a program prints its own tables, in Markdown."""

    title: str
    text: str
    step: Step


CORE = "actinic-bench"
GRAPHS = "actinic-bench-graphs"
PROGRAMS = "actinic-bench-programs"
PAPER = "actinic-paper"
COMPILER = "compile_cost.py"
SERVICES = "actinic-bench-services"
LIBRARIES = "actinic-bench-libraries"
RAY = "ray"

GRAPH_STEP = Step(GRAPHS, "all", 1200)
ACTIVATIONS = Step(SERVICES, "activations")
CALLS = Step(SERVICES, "calls", 90, "call an entity")
DURABLE = Step(SERVICES, "durable", 90)
REMINDERS = Step(SERVICES, "reminders", 90)
WEB = Step(SERVICES, "web", 120, "requests to a")
POSTGRES = Step(SERVICES, "postgres", 900)
SERVE = Step(LIBRARIES, "serve", 120)
DATA = Step(LIBRARIES, "data", 300)
# These have no rows. A quick run executes them, so that it covers every section of the program.
QUICK_ONLY = [Step(SERVICES, "crowd"), Step(SERVICES, "remote-crowd")]

TOKIO = Reference("`tokio::spawn` and join, in batches of 10,000", "tokio::spawn + join, batches of 10k")
TOKIO_ONE = Reference("`tokio::spawn` and `block_on`", "tokio::spawn + block_on, from outside")
TOKIO_MEMORY = Reference("a waiting tokio task", "memory of a waiting tokio task")
JOIN_SET = Reference("tokio's `JoinSet`", "tokio JoinSet of 1,000, one by one")
COPY = Reference("a warm copy with as many threads", "copy of 800 MB, warm, by the threads of a put")
READ = Reference("a read of shared memory", "read of 100 MB of shared memory")
MAP = Reference("insert and get in a `Mutex<HashMap>`", "Mutex<HashMap> insert + get")
UNIX_CALLS = Reference("encoded calls, Unix socket", "encoded calls over a Unix socket")
TCP_CALLS = Reference("encoded calls, TCP", "encoded calls over TCP loopback")
UNIX = Reference("round trip, Unix socket", "Unix socket round trip, 64 B")
TCP = Reference("round trip, TCP", "TCP loopback round trip, 64 B")
TLS = Reference("round trip, TLS", "TLS loopback round trip, 64 B")
TCP_STREAM = Reference("one TCP stream", "TCP loopback, one stream")
TLS_STREAM = Reference("one TLS stream", "TLS loopback, one stream")
PROCESSES = Reference("start bare processes", "processes of this program, until they print a line")
ROCKS = Reference("RocksDB", "RocksDB alone, batches of 256, fsync")
ROCKS_ONE = Reference("RocksDB", "RocksDB alone, one at a time, fsync")
REDIS = Reference("Redis", "Redis, one copy, appendfsync always", "redis")
REDIS_ONE = Reference("Redis", "Redis, one copy, appendfsync always, one at a time", "redis")


def core(label: str, name: str, *references: Reference) -> Row:
    """Describe a row of actinic-bench, which gets a process of its own."""
    return Row(label, Step(CORE, name), name, references, "rocksdb" if name.startswith("GCS") else "")


def actor(label: str, name: str, **peers: str) -> Row:
    """Describe a row beside other actor libraries."""
    return core(label, name, *(Reference(peer, figure) for peer, figure in peers.items()))


def service(label: str, step: Step, name: str, floor: str) -> Row:
    """Describe a row of actinic-bench-services that has a floor."""
    return Row(label, step, name, (Reference(floor, f"{name} / floor"),), "wrk" if step == WEB else "")


def on_postgres(label: str, name: str, peer: str, needs: str = "") -> Row:
    """Describe a row beside what it replaces on the same database."""
    return Row(label, POSTGRES, name, (Reference(peer, f"{name} / floor", needs),), "postgres")


def route(label: str, name: str) -> Row:
    """Describe the rate or the latency of a deployment over HTTP."""
    floor = "Actix-web alone, p99" if name.endswith("p99") else "Actix-web alone"
    return Row(label, SERVE, name, (Reference("Actix-web alone", floor),), "wrk")


def pipeline(name: str) -> Row:
    """Describe a data pipeline."""
    peers = (Reference(peer, f"{name} / {peer}", "data-peers") for peer in ("Polars", "DataFusion"))
    return Row(name, DATA, name, tuple(peers))


def beside_ray(label: str, name: str, selection: str) -> Row:
    """Describe a row that peers/ray_cluster.py measures under the same name."""
    return Row(label, Step(CORE, name), name, (Reference("Ray", name, step=Step(RAY, selection)),), RAY)


DURABLE_CALLS = "durable calls on PostgreSQL, 256 at a time"

TABLES: list[Table | Printed] = [
    Printed(
        "Task graphs",
        "*Efficiency* is the time on one thread, over the time of all cores. *METG(50 %)* is the shortest task at which "
        "half of it remains, so less is better. Rayon and OpenMPI get the whole graph beforehand; the others learn it task "
        "by task. Through workers, each result returns to the driver before its readers start, and the driver shares the "
        "cores with them. There and on two nodes, each graph also has to lease its workers first; the peers do not pause "
        "between graphs. The picture shows the run that is closest to the medians.\n\n![Efficiency over the length of a task](pictures/graphs.svg)",
        GRAPH_STEP,
    ),
    Printed(
        "Maps",
        "Up to a second of work, collected in order, beside rayon's `par_iter`. On a cluster, the driver encodes each input "
        "and decodes each result.",
        Step(PROGRAMS, "map", 180),
    ),
    Printed(
        "Actor programs",
        "The same programs in each system, embedded and with unbounded mailboxes. In Actinic each call is a task, with an "
        "id, a parent and statistics, and each actor has a row in the control store. A peer has a thread for each core, "
        "unless its column says otherwise.",
        Step(PROGRAMS, "actors", 600),
    ),
    Printed(
        "One actor from async code",
        "An actor that counts, called from `#[actix::main]`. A plain Actix actor, also under `supervise`, runs on the "
        "calling thread, and so does kameo's. A class runs on a worker thread, so each call and answer crosses threads.",
        Step(PROGRAMS, "awaits", 180),
    ),
    Table(
        "Tasks",
        "Empty tasks in an embedded runtime with two worker threads.",
        [
            core("submit and get tasks in batches of 10,000", "empty tasks, batches of 10k", TOKIO),
            core("submit one task and get its value", "one task, submit then get", TOKIO_ONE),
            core("sets of 1,000 tasks, collected with `wait`", "wait on 1,000 refs, one by one", JOIN_SET),
            core("sets of 1,000 tasks, collected with `as_completed`", "as_completed of 1,000 refs", JOIN_SET),
            core("memory of each of 10 million queued tasks", "memory of a queued task, 10 M queued", TOKIO_MEMORY),
        ],
    ),
    Table(
        "Actors",
        "Actors without state in an embedded runtime. Each Actinic actor includes an Actix actor. The call is a blocking "
        "`get`, which runs the method on the calling thread; the peers' calls are awaited.",
        [
            actor("one blocking call", "actor calls, one at a time", kameo="kameo ask", ractor="ractor call"),
            actor(
                "memory of an idle actor",
                "memory of an idle actor, 1 M alive",
                kameo="memory of an idle kameo actor",
                ractor="memory of an idle ractor actor",
            ),
        ],
        ("kameo", "ractor"),
    ),
    Table(
        "Objects",
        "A `get` of a large object maps it without a copy. Transfers between nodes use loopback.",
        [
            core("put 8 bytes, embedded", "put small", MAP),
            core("get 8 bytes, embedded", "get small", Reference("clone and drop an `Arc`", "Arc clone + drop")),
            core("put 800 MiB, embedded", "put large, 800 MB", COPY),
            core("get 800 MiB, embedded", "get large, 800 MB"),
            core("put 100 MB on a cluster", "put 100 MB for workers", COPY),
            core("get and read 100 MB from a worker", "get a worker's 100 MB and read it all", READ),
            core("transfer 256 MiB to another node", "256 MiB to another node", TCP_STREAM),
            core("transfer 256 MiB to another node, encrypted", "256 MiB to another node, encrypted", TLS_STREAM),
        ],
    ),
    Table(
        "Cluster",
        "All nodes and workers are processes of this machine. Encoded calls are messages that rmp-serde encodes "
        "and a socket carries, with no runtime. Round trips are between sleeping threads, while Actinic polls.",
        [
            core("tasks in workers", "tasks through worker processes", UNIX_CALLS),
            core("one task in a worker", "one task through a worker process", UNIX),
            core("actor calls into a worker", "actor calls into a worker process", UNIX_CALLS),
            core("one actor call into a worker", "one actor call into a worker process", UNIX),
            core("tasks on another node", "tasks on another node", TCP_CALLS),
            core("one task on another node", "one task on another node", TCP),
            core("one task on another node, encrypted", "one task on another node, encrypted", TLS),
            core("actor calls to another node", "actor calls to another node", TCP_CALLS),
            core("one actor call to another node", "one actor call to another node", TCP),
            core("create actors in shared workers", "actors made and alive at once, in at most four worker processes"),
            core(
                "create actors, each in its own worker", "actors made, each in a worker process of its own", PROCESSES
            ),
            core("create and remove placement groups", "placement groups made and removed on two nodes"),
        ],
    ),
    Table(
        "Beside Ray",
        "Rows from above, with worker processes on both sides. Ray's tasks and actors are Python. "
        "For the rates, Ray submits 5,000 calls at once and Actinic 200,000.",
        [
            beside_ray("tasks in workers", "tasks through worker processes", "through"),
            beside_ray("one task in a worker", "one task through a worker process", "through"),
            beside_ray("actor calls into a worker", "actor calls into a worker process", "into a worker"),
            beside_ray("one actor call into a worker", "one actor call into a worker process", "into a worker"),
            beside_ray("put 100 MB on a cluster", "put 100 MB for workers", "put 100 MB"),
        ],
    ),
    Printed(
        "Allreduce",
        "The sum of `f32` in place, with a process for each rank. TCP is unencrypted loopback.",
        Step(PAPER, "12a", 600),
    ),
    Printed(
        "Idle nodes",
        "The replicas of a control store tick every 10 ms, so that they notice a lost leader quickly.",
        Step(PROGRAMS, "idle", 120),
    ),
    Table(
        "Control store",
        "Values have 128 bytes, and each write is synced before its answer. Rates have 256 requests in flight. "
        "All replicas share one disk. Redis and RocksDB keep one copy, and RocksDB has no network.",
        [
            core("writes, 3 replicas", "GCS writes, 3 replicas, fsync", REDIS, ROCKS),
            core("writes, 1 replica", "GCS writes, 1 replica, fsync", REDIS, ROCKS),
            core("one write, 3 replicas", "GCS write, 3 replicas, fsync, one at a time", REDIS_ONE, ROCKS_ONE),
            core(
                "linearizable reads of cached keys, 3 replicas",
                "GCS reads, 3 replicas, linearizable",
                Reference("Redis", "Redis, GET", "redis"),
            ),
        ],
        ("Redis", "RocksDB"),
    ),
    Table(
        "Services",
        "The runtime is embedded unless stated. Durable state and reminders are stored in a folder. "
        "Entity calls alternate with those of their reference within each run.",
        [
            service("activate entities", ACTIVATIONS, "activate entities", "create and call actors"),
            Row("memory of each of 100,000 entities", ACTIVATIONS, "memory of an entity"),
            service("entity calls, 1 in flight", CALLS, "call an entity, embedded, 1 at a time", "an actor"),
            service("entity calls, 1,000 in flight", CALLS, "call an entity, embedded, 1000 at a time", "an actor"),
            service(
                "entity calls on a cluster, 1 in flight", CALLS, "call an entity, cluster, 1 at a time", "an actor"
            ),
            service(
                "entity calls on a cluster, 1,000 in flight",
                CALLS,
                "call an entity, cluster, 1000 at a time",
                "an actor",
            ),
            service("durable calls, 1 in flight", DURABLE, "durable calls, folder, 1 at a time", "synced appends"),
            service(
                "durable calls, 256 in flight",
                DURABLE,
                "durable calls, folder, 256 at a time",
                "synced appends, in batches of 256",
            ),
            Row("p99 of a durable call, 256 in flight", DURABLE, "durable calls, folder, 256 at a time, p99"),
            Row("durable calls that each send a stored message", DURABLE, "transfers, folder, 256 at a time"),
            Row("set a million reminders", REMINDERS, "set reminders"),
            Row("memory of a reminder", REMINDERS, "memory of a reminder"),
            Row("start with a million reminders", REMINDERS, "start with reminders"),
            Row("p99 of a reminder's delay", REMINDERS, "delay of a reminder, p99"),
        ],
    ),
    Table(
        "PostgreSQL",
        "256 requests are in flight, and the database shares the cores.",
        [
            on_postgres("durable calls", DURABLE_CALLS, "`BEGIN`, `SELECT`, `UPDATE` and `COMMIT` for each request"),
            on_postgres("durable calls", f"{DURABLE_CALLS}, beside one statement", "a single `UPDATE`"),
            on_postgres("workflows of three steps", "workflows of three steps, 256 at a time", "DBOS for Python", "dbos"),
        ],
    ),
    Table(
        "Web handlers",
        "A counter behind one Actix-web thread, with 64 connections from `wrk`. "
        "The last two rows do not use Actinic; the control shows the noise.",
        [
            service("requests to an inline method", WEB, "requests to an actor, inline method", "a `Mutex`"),
            service(
                "requests to an inline method, by the actor's name",
                WEB,
                "requests to an actor by name, inline method",
                "a `Mutex`",
            ),
            service("requests to an ordinary method", WEB, "requests to an actor, ordinary method", "a `Mutex`"),
            service(
                "requests to a plain Actix actor on its own thread",
                WEB,
                "requests to a plain Actix actor, without Actinic",
                "a `Mutex`",
            ),
            service("control: requests to another `Mutex`", WEB, "control: requests to another Mutex", "a `Mutex`"),
        ],
    ),
    Table(
        "Serving",
        "Two replicas of a model that doubles a number, with 64 requests in flight. Latencies are measured with "
        "random arrivals, at half of each server's own full rate. One failed request fails the run.",
        [
            Row("calls through the handle, embedded", SERVE, "embedded, handle, 64 at a time"),
            Row("calls through the handle, replicas in workers", SERVE, "cluster, handle, 64 at a time"),
            route("HTTP requests, embedded", "embedded, HTTP"),
            route("HTTP requests, embedded, batched", "embedded, HTTP, in batches"),
            route("HTTP requests, replicas in workers", "cluster, HTTP"),
            route("HTTP requests, replicas in workers, batched", "cluster, HTTP, in batches"),
            route("HTTP requests, replicas in workers, batched, during updates", "cluster, HTTP, during updates"),
            route("p99 of an HTTP request, embedded", "embedded, HTTP, p99"),
            route("p99 of an HTTP request, replicas in workers", "cluster, HTTP, p99"),
        ],
    ),
    Table(
        "Data",
        "The input is {dataset}. The runtime is embedded. Only Actinic syncs each file that it writes.",
        [
            pipeline("CSV: filter, group"),
            pipeline("Parquet: filter, add a column, write"),
            pipeline("Parquet: join, group"),
        ],
        ("Polars", "DataFusion"),
    ),
    Printed(
        "Compile time",
        "Generated applications, compiled against the libraries of this run. The first table counts the instructions of "
        "the unoptimised LLVM IR. The times include the link.",
        Step(COMPILER, "lines rebuild release", 900),
    ),
]
