//! One run: load and faults for a while, then healing, then the questions whose answers are judged.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use conclave_faults::failpoint::PointRow;
use conclave_stress::client::Users;
use tokio::task::JoinSet;

use crate::agents::Agents;
use crate::availability::ModestClients;
use crate::calm::Calm;
use crate::client::{
    Agent, Application, AwsKey, Client, Consumer, Custodian, Holder, KeyOwner, KeyUser, Mover, Shared,
    Subscriber, Watcher, Witness as _,
};
use crate::cluster::{Cluster, Variable, Way};
use crate::crash::{self, Hits};
use crate::database::Database;
use crate::episode::{self, Event};
use crate::failover;
use crate::fault::Kind;
use crate::invariant::secrecy::Canary;
use crate::invariant::{audit_logs, external_users, serves, states};
use crate::judge::judge;
use crate::leaks::GUARDED_VALUE;
use crate::logs;
use crate::pressure::Watch;
use crate::recorder::Recorder;
use crate::report::{Compared, Report};
use crate::say;
use crate::schedule::Schedule;
use crate::soak::{self, Soak};

/// How long clients work before the first fault, and after the last.
const SETTLE: Duration = Duration::from_secs(3);
/// Once its folder has this file, a run begins no further episode, and is judged.
const STOP_FILE: &str = "stop";

/// The parameters of one run; with the seed, the run can be repeated.
#[derive(Clone)]
pub struct Settings {
    pub seed: u64,
    pub lasts: Duration,
    /// A drill, which takes the place of the faults and their clients.
    pub drill: Option<conclave_drills::Plan>,
    pub is_soak: bool,
    /// The factor for the clients' pauses.
    pub slower: u32,
    /// The server under test, if the cluster begins with an earlier server.
    pub upgrade_to: Option<PathBuf>,
    pub clients_per_node: usize,
    pub kinds: Vec<Kind>,
    pub all_percent: u64,
    /// How long the cluster may take to serve again after faults.
    pub heal_max: Duration,
    /// Why the nodes have no disks of their own, if they have none.
    pub diskless: Option<String>,
    /// The fail points at which nodes crash. If there are any, the run has no other faults.
    pub points: Vec<&'static PointRow>,
    /// The ways in which nodes crash at these points.
    pub ways: Vec<Way>,
    /// Crashes of the runs before this one: the point with the fewest hits is next.
    pub earlier: Hits,
    /// How often each point is to be hit in each way, in all runs together.
    pub hits_wanted: Option<u64>,
}

impl Settings {
    pub fn bends_clocks(&self) -> bool {
        self.kinds.iter().any(|kind| kind.bends_clock())
    }

    fn crashes(&self) -> crash::Plan {
        crash::Plan::new(&self.points, self.ways.clone(), self.seed, self.earlier.clone())
    }

    fn has_enough(&self, crashes: &crash::Plan) -> bool {
        self.hits_wanted.is_some_and(|wanted| crashes.fewest_under_load() >= wanted)
    }
}

/// Performs one run on a cluster that serves, and returns its report.
pub async fn run(
    cluster: &Cluster,
    settings: &Settings,
    folder: &Path,
    database: Option<Arc<Database>>,
    late_env: &[Variable],
) -> anyhow::Result<Report> {
    let recorder = Recorder::new(&folder.join("history.jsonl"))?;
    let urls = (0..cluster.nodes()).map(|node| cluster.url(node)).collect();
    let canary = Canary::plant(cluster, settings.seed).await?;
    if let Some(database) = &database {
        database.configure(&cluster.api(0)).await?;
    }
    let agents = Agents::start(cluster, database.as_ref()).await?;
    let users = Users::create(&cluster.url(0), &cluster.token()).await?;
    let shared =
        Arc::new(Shared::new(urls, cluster.token(), users, recorder, database, agents, settings.slower));

    if let Some(program) = &settings.upgrade_to {
        soak::upgrade::roll(cluster, &shared, program, settings.seed).await?;
    }
    let agent = Arc::new(Agent::start(cluster.program(), &shared, folder).await?);

    let mut soak = if settings.is_soak {
        Some(Soak::begin(cluster, &shared, agent.process.id(), settings.lasts).await?)
    } else {
        None
    };

    // Start the load.
    let watch = Watch::begin(shared.clone())?;
    let mut clients = start_clients(cluster, settings, &shared, agent).await?;
    cluster.restart_with(late_env).await?;
    let modest = ModestClients::start(&shared, folder)?;
    let began = Instant::now();
    tokio::time::sleep(SETTLE).await;

    // Crash nodes at fail points, or else play the schedule of faults.
    let mut events = Vec::new();
    let mut violations = Vec::new();
    let mut crashes = settings.crashes();
    while !settings.points.is_empty() && began.elapsed() < settings.lasts && !settings.has_enough(&crashes) {
        shared.epoch.store(crashes.number(), Ordering::Relaxed);
        if let Err(error) = crashes.crash_one(cluster).await {
            violations.push(format!("{error:#}"));
            break;
        }
    }
    let mut calm = Calm::default();
    if settings.points.is_empty() {
        let played = play(cluster, settings, &shared, began, (&mut events, &mut calm), soak.as_mut()).await;
        violations.extend(played.err().map(|error| format!("{error:#}")));
    }

    // Stop the load.
    tokio::time::sleep(SETTLE).await;
    shared.stop.store(true, Ordering::Relaxed);
    while let Some(ended) = clients.join_next().await {
        if let Err(error) = ended.context("it panicked").and_then(|ended| ended) {
            shared.violations.lock().push(format!("undecided: a client has failed: {error:#}"));
        }
    }
    let (availability, unavailable) = modest.end(&shared).await?.judge(&events);
    let pressure = watch.end()?;

    // These checks need a cluster that serves, so they are skipped if the faults ended in a violation.
    let mut compared = Compared::default();
    if violations.is_empty() {
        let looked = look(cluster, settings, &shared, &canary, (&mut compared, &mut violations)).await;
        violations
            .extend(looked.err().map(|error| format!("undecided: the last checks broke off: {error:#}")));
    }
    if violations.is_empty() {
        violations.extend(crash::epilogue(cluster, &mut crashes, settings.lasts).await);
    }

    // Stop the servers, and judge everything that was recorded.
    cluster.stop().await?;
    audit_logs::keep(cluster, folder)?;
    violations.extend(events.iter().flat_map(|event| event.violations.clone()));
    violations.append(&mut shared.violations.lock());
    violations.extend(cluster.deaths());
    for node in 0..cluster.nodes() {
        violations.extend(logs::search(&cluster.log(node), &cluster.excuses(node))?);
    }
    let operations = shared.recorder.operations()?;
    violations.extend(judge(&operations));
    let (delivered, found) = shared.agents.judge()?;
    violations.extend(found);
    let (bytes, found) = canary.search(folder)?;
    compared.bytes_searched = bytes;
    add_counts(&mut compared, &shared);
    violations.extend(found);
    violations.extend(unavailable);
    if let Some(soak) = &soak {
        violations.extend(soak.judge(folder)?);
        violations.extend(availability.is_mostly_starved().then(|| soak::STARVED.to_owned()));
        say(format_args!("the plots and the table of growth: {}", folder.join("growth.md").display()));
    }

    let crashed_us: Vec<u64> =
        cluster.crashed().into_iter().map(|moment| shared.recorder.at(moment)).collect();
    let about = (settings.seed, cluster.nodes(), began.elapsed());
    let mut report = Report::of_run(about, &events, &crashed_us, &operations, violations);
    if cluster.nodes() > 1 {
        report.failover = failover::gaps(settings.seed, &events, &operations, &pressure);
    }
    report.availability = availability;
    calm.explain(&pressure);
    (report.compared, report.calm, report.delivered) = (compared, calm, delivered);
    report.crashes = crashes.hits().clone();
    Ok(report)
}

fn add_counts(compared: &mut Compared, shared: &Shared) {
    compared.revocations = shared.revocations_seen.load(Ordering::Relaxed);
    compared.still_withdrawn = shared.still_withdrawn.load(Ordering::Relaxed);
    compared.still_decrypted = shared.still_decrypted.load(Ordering::Relaxed);
    compared.guarded_uses = shared.guarded_uses.load(Ordering::Relaxed);
    compared.transfers = shared.transfers.each_ref().map(|count| count.load(Ordering::Relaxed));
}

/// Plays episodes until the time is over. After an error the cluster may not serve.
async fn play(
    cluster: &Cluster,
    settings: &Settings,
    shared: &Arc<Shared>,
    began: Instant,
    (events, calm): (&mut Vec<Event>, &mut Calm),
    mut soak: Option<&mut Soak>,
) -> anyhow::Result<()> {
    let mut schedule =
        Schedule::new(settings.seed, cluster.nodes(), &settings.kinds).hitting_all(settings.all_percent);
    while began.elapsed() < settings.lasts && !cluster.folder().join(STOP_FILE).exists() {
        let planned = schedule.next();
        episode::keep(cluster.folder(), &planned)?;
        shared.epoch.fetch_add(1, Ordering::Relaxed);
        let healed = episode::play(cluster, &planned, shared, events).await;
        match healed.with_context(|| format!("episode {}", planned.number)) {
            // The soak has failed, but its remaining hours can still show something.
            Err(error) if settings.is_soak => {
                shared.violations.lock().push(format!("{error:#}"));
                cluster.heal().await?;
            }
            healed => healed?,
        }

        calm.rest(cluster, &planned, &shared.recorder).await;
        if let Some(soak) = &mut soak {
            soak.measure(cluster, shared).await?;
        }
    }
    Ok(())
}

/// Starts all clients. They end once [`Shared::stop`] is set.
async fn start_clients(
    cluster: &Cluster,
    settings: &Settings,
    shared: &Arc<Shared>,
    agent: Arc<Agent>,
) -> anyhow::Result<JoinSet<anyhow::Result<()>>> {
    let aws_key = Arc::new(AwsKey::create(&cluster.api(0)).await?);
    let mut clients = JoinSet::new();
    for home in 0..cluster.nodes() {
        for place in 0..settings.clients_per_node {
            let id = u32::try_from(place * cluster.nodes() + home)?;
            // The second client of each node uses AWS's API.
            let aws_key = (place == 1).then(|| aws_key.clone());
            clients.spawn(Client::new(id, home, shared.clone(), settings.seed)?.with_aws_key(aws_key).run());
        }
    }

    for home in if settings.is_soak { soak::WITNESSES } else { 0..cluster.nodes() } {
        clients.spawn(Holder::new(u32::try_from(home)?, shared.clone(), settings.seed)?.run());
        clients.spawn(KeyOwner::new(u32::try_from(home)?, shared.clone(), settings.seed)?.run());
        clients.spawn(Subscriber::new(u32::try_from(home)?, shared.clone(), settings.seed)?.run());
        clients.spawn(Custodian::new(u32::try_from(home)?, shared.clone(), settings.seed)?.run());
        clients.spawn(Mover::new(u32::try_from(home)?, shared.clone(), settings.seed)?.run());
        let (id, agent) = (u32::try_from(home)?, agent.clone());
        clients.spawn(Application::new(id, shared.clone(), agent, settings.seed)?.run());
        clients.spawn(Watcher::new(u32::try_from(home)?, shared.clone(), settings.seed)?.run());
        if let Some(database) = &shared.database {
            let (id, shared, database) = (u32::try_from(home)?, shared.clone(), database.clone());
            clients.spawn(Consumer::new(id, shared, database, settings.seed)?.run());
        }
    }

    clients.spawn(KeyUser::start(cluster, shared.clone(), GUARDED_VALUE, settings.seed).await?.run());

    let shared = shared.clone();
    clients.spawn(async move {
        let found = shared.agents.observe(&shared.stop, shared.slower).await?;
        shared.violations.lock().extend(found);
        Ok(())
    });
    Ok(clients)
}

/// Compares what all nodes have, once they serve again.
async fn look(
    cluster: &Cluster,
    settings: &Settings,
    shared: &Arc<Shared>,
    canary: &Canary,
    (compared, violations): (&mut Compared, &mut Vec<String>),
) -> anyhow::Result<()> {
    say("healed; reading everything at every node");
    violations.extend(serves::everywhere(cluster, shared).await?);
    Holder::new(u32::try_from(cluster.nodes())?, shared.clone(), settings.seed)?.sweep().await?;

    let states = states::compare(cluster).await;
    compared.state_hashes = states.pairs;
    violations.extend(states.violations);
    violations.extend(canary.look(cluster).await?);

    if let Some(database) = &shared.database {
        let (users, found) = external_users::check(cluster, database).await?;
        compared.external_users = users;
        violations.extend(found);
    }

    let audit_logs = audit_logs::verify(cluster, cluster.folder()).await?;
    (compared.trail_lines, compared.trail_anchors) = (audit_logs.lines, audit_logs.anchors);
    violations.extend(audit_logs.violations);
    Ok(())
}
