//! A company in which everybody has a role in every project: how the costs of one node grow with its size.
//!
//! Times are the server's processor time, so that neither the client nor the disk counts.
//!
//! Each is the median of seven runs, or one run in steps of 10 ms for the grant, the rename and the restore.
//! The node has the default audit device, and no TLS. For the console, the requests of its first page are
//! sent once, and the growth of the audit log is multiplied by how often the console sends them in an hour of
//! constant changes. At the end, one person maintains all projects, and each project gets its previews.
//!
//! The time of a rename grows with the number of policies.

mod setup;

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use http::Method;
use serde_json::json;

use self::setup::{Company, EVERYBODY, Person};
use crate::arguments::Arguments;
use crate::cluster::Cluster;
use crate::http::Api;
use crate::million::size_bytes;
use crate::process::{NO_METADATA, Process};
use crate::report::{Report, mebibytes, thousands};
use crate::say;

/// Longest wait for one answer. Earlier releases need a minute for some.
const SLOW: Duration = Duration::from_secs(180);
/// How often each short operation is measured. The median counts.
const RUNS: usize = 7;
/// The wait after a change, in which the node finishes its own work on it.
const SETTLING: Duration = Duration::from_millis(100);
/// A locked-out maintainer is noticed within so many previews.
const PREVIEWS_PER_CHECK: u64 = 10;

/// How often the console's first page loads its session, and the list of projects, in an hour in which the
/// cluster changes all the time. These follow from `node/console/app/lib/pace.ts`.
const LOADS_IN_USE: [u64; 2] = [120, 360];
const LOADS_LEFT_OPEN: [u64; 2] = [9, 13];
/// The number of paths about which the console asks when it loads its session.
const OFFERED_PATHS: usize = 36;

/// The titles of the figures, each with its value.
type Figures = Vec<(&'static str, String)>;

pub async fn measure(arguments: &Arguments, report: &mut Report) -> anyhow::Result<()> {
    let mut heading = "| one node, processor time |".to_owned();
    let mut columns = Vec::new();
    for &projects in &arguments.projects {
        let cluster = Cluster::single_conclave(&arguments.conclave).await?;
        let company = Company::build(cluster.api(0), projects).await?;
        write!(heading, " {projects} projects, {} people |", company.people.len())?;

        let run = Run { program: &arguments.conclave, cluster: &cluster, company };
        columns.push(run.figures(arguments.previews).await?);
        cluster.stop();
    }

    let mut table = format!("{heading}\n|---{}|\n", "|---".repeat(columns.len()));
    for (row, (title, _)) in columns.first().into_iter().flatten().enumerate() {
        let cells: Vec<_> = columns.iter().map(|column| column[row].1.as_str()).collect();
        writeln!(table, "| {title} | {} |", cells.join(" | "))?;
    }
    report.table(&table);
    Ok(())
}

struct Run<'a> {
    program: &'a Path,
    cluster: &'a Cluster,
    company: Company,
}

impl Run<'_> {
    async fn figures(self, previews_per_project: u64) -> anyhow::Result<Figures> {
        let mut figures = Figures::new();
        let mut add = |title: &'static str, value: String| {
            say(format_args!("{title}: {value}"));
            figures.push((title, value));
        };

        for person in &self.company.people {
            self.read(person).await?;
        }
        add("memory after everybody has read", mebibytes(self.process().resident_bytes()?));

        add("a person's read", self.median(async |run| self.time(self.read(self.person(run))).await).await?);
        add(
            "the first read after a preview",
            self.median(async |run| self.read_after_preview(run).await).await?,
        );
        add(
            "the first read after a new member",
            self.median(async |run| self.read_after_member(run).await).await?,
        );
        add("`conclave get`", self.median(async |_| self.time_command("get", "KEY_0").await).await?);
        let set = async |run: usize| self.time_command("set", &format!("KEY_1={run}")).await;
        add("`conclave set`", self.median(set).await?);
        let list = async |_: usize| self.time(self.get(self.person(0), "sys/projects")).await;
        add("list of projects", self.median(list).await?);

        let bytes = self.console_bytes().await?;
        let hour =
            |loads: [u64; 2]| format!("{:.1} MB", (loads[0] * bytes[0] + loads[1] * bytes[1]) as f64 / 1e6);
        add("audit log of a console tab that is left open, an hour", hour(LOADS_LEFT_OPEN));
        add("the same in constant use", hour(LOADS_IN_USE));

        add("giving everybody a higher role in a project", self.grant().await?);
        add("renaming an environment", self.rename().await?);
        add("restoring a project from the trash", self.restore().await?);
        add("previews that lock a maintainer out", self.previews_until_lockout(previews_per_project).await?);
        add("memory after these previews", mebibytes(self.process().resident_bytes()?));
        Ok(figures)
    }

    fn process(&self) -> &Process {
        &self.cluster.nodes[0].process
    }

    fn person(&self, number: usize) -> &Person {
        &self.company.people[number % self.company.people.len()]
    }

    fn api(&self, person: &Person) -> Api {
        self.company.root.with_token(&person.token)
    }

    async fn get(&self, person: &Person, path: &str) -> anyhow::Result<()> {
        self.api(person).accepted(Method::GET, path, None).await.map(drop)
    }

    async fn read(&self, person: &Person) -> anyhow::Result<()> {
        self.get(person, &format!("secret/data/{}/dev/app", self.company.projects[0])).await
    }

    /// Returns the processor time that the node spends during short `work`. Returns `None` if a thread has ended
    /// meanwhile, and has taken its time along.
    async fn time(&self, work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<Option<Duration>> {
        tokio::time::sleep(SETTLING).await;
        let before = self.process().processor_time().ok();
        work.await?;
        let after = self.process().processor_time().ok();
        Ok(before.zip(after).and_then(|(before, after)| after.checked_sub(before)))
    }

    async fn median(
        &self,
        run: impl AsyncFn(usize) -> anyhow::Result<Option<Duration>>,
    ) -> anyhow::Result<String> {
        let mut times = Vec::new();
        for number in 0..RUNS {
            times.extend(run(number).await?);
        }
        times.sort();
        let median = times.get(times.len() / 2).context("no run could be timed")?;
        Ok(format!("{:.2} ms", median.as_secs_f64() * 1e3))
    }

    /// Times one long PUT as root, in steps of 10 ms. A failure is written beside the time.
    async fn time_once(&self, path: &str, body: &serde_json::Value) -> anyhow::Result<String> {
        let before = self.process().total_processor_time()?;
        let outcome = self.company.put(path, body).await;
        let took = self.process().total_processor_time()?.saturating_sub(before);

        let took = format!("{} ms", thousands(took.as_secs_f64() * 1e3));
        if let Err(error) = outcome {
            say(format_args!("{error:#}"));
            return Ok(format!("{took}, **FAILED**"));
        }
        Ok(took)
    }

    async fn read_after_preview(&self, run: usize) -> anyhow::Result<Option<Duration>> {
        let preview = json!({ "project": self.company.projects[1], "name": "measured" });
        self.read(self.person(run)).await?;
        self.company.put("sys/previews", &preview).await?;
        let time = self.time(self.read(self.person(run))).await?;
        self.company.put("sys/previews/remove", &preview).await?;
        Ok(time)
    }

    async fn read_after_member(&self, run: usize) -> anyhow::Result<Option<Duration>> {
        let team = format!("sys/teams/{EVERYBODY}");
        let newcomer = &self.person(run + 1).name;
        self.company.put(&team, &json!({ "remove": [newcomer] })).await?;
        self.read(self.person(run)).await?;
        self.company.put(&team, &json!({ "add": [newcomer] })).await?;
        self.time(self.read(self.person(run))).await
    }

    /// Times a key command of a developer, who has no project file.
    async fn time_command(&self, verb: &str, argument: &str) -> anyhow::Result<Option<Duration>> {
        let mut command = Command::new(self.program);
        command.args([verb, "--project", self.company.projects[0].as_str(), "--env", "dev", argument]);
        command.env_clear().envs(NO_METADATA).env("HOME", self.cluster.data_folder());
        command
            .env("CONCLAVE_ADDR", &self.cluster.nodes[0].address)
            .env("CONCLAVE_TOKEN", &self.person(0).token);

        let run = async {
            let output = tokio::task::spawn_blocking(move || command.output()).await??;
            anyhow::ensure!(
                output.status.success(),
                "conclave {verb}: {}",
                String::from_utf8_lossy(&output.stderr)
            );
            Ok(())
        };
        self.time(run).await
    }

    /// Returns how much the audit log grows when the console loads its session, and when it loads the list of
    /// projects.
    async fn console_bytes(&self) -> anyhow::Result<[u64; 2]> {
        let folder =
            self.cluster.data_folder().join("cluster").join(&self.cluster.nodes[0].name).join("audit");
        let person = self.person(0);

        let first = size_bytes(&folder)?;
        self.get(person, "sys/projects").await?;
        let after_list = size_bytes(&folder)?;

        for path in ["auth/token/lookup-self", "sys/internal/ui/mounts", "sys/internal/ui/resultant-acl"] {
            self.get(person, path).await?;
        }
        let paths: Vec<_> = (0..OFFERED_PATHS).map(|number| format!("sys/offered/path-{number}")).collect();
        self.api(person).put("sys/capabilities-self", &json!({ "paths": paths })).await?;

        // The session includes a list of the projects.
        Ok([size_bytes(&folder)? - first, after_list - first])
    }

    async fn grant(&self) -> anyhow::Result<String> {
        let path = format!("sys/projects/{}/teams/{EVERYBODY}", self.company.projects[1]);
        let time = self.time_once(&path, &json!({ "role": "developer" })).await?;
        self.company.put(&path, &json!({ "role": "viewer" })).await?;
        Ok(time)
    }

    async fn rename(&self) -> anyhow::Result<String> {
        let path = format!("sys/projects/{}/rename", self.company.projects[1]);
        self.time_once(&path, &json!({ "environment": "staging", "to": "stage" })).await
    }

    /// Deletes the last project, and times its restore.
    async fn restore(&self) -> anyhow::Result<String> {
        let project = self.company.projects.last().context("there is no project")?;
        let path = format!("sys/projects/{project}");
        self.company.root.accepted(Method::DELETE, &format!("{path}/services/prod/app"), None).await?;
        self.company.root.accepted(Method::DELETE, &path, None).await?;
        let time = self.time_once(&format!("sys/trash/restore/{path}"), &json!({})).await?;

        // A quick restore that gives nobody their role back must not become a figure.
        if !time.contains("FAILED") {
            self.get(self.person(0), &format!("secret/data/{project}/dev/app")).await?;
        }
        Ok(time)
    }

    /// Makes a team the maintainers of all projects, and creates previews until a member can no longer read.
    async fn previews_until_lockout(&self, per_project: u64) -> anyhow::Result<String> {
        // An earlier release may have failed to restore the last project.
        let projects = Vec::from_iter(&self.company.projects[..self.company.projects.len() - 1]);
        self.company.add_team("maintainers", &self.company.people[..1], "maintainer", &projects).await?;

        let mut count = 0_u64;
        for number in 0..per_project {
            for project in &projects {
                self.company
                    .put("sys/previews", &json!({ "project": project, "name": format!("pr-{number}") }))
                    .await?;
                count += 1;
                if count.is_multiple_of(PREVIEWS_PER_CHECK) && self.is_locked_out().await? {
                    return Ok(format!("**{}**", thousands(count as f64)));
                }
            }
        }

        let made = thousands(count as f64);
        Ok(if self.is_locked_out().await? { format!("**{made}**") } else { format!("none of {made}") })
    }

    async fn is_locked_out(&self) -> anyhow::Result<bool> {
        let path = format!("secret/data/{}/prod/app", self.company.projects[0]);
        let answer = self.api(self.person(0)).call_within(SLOW, Method::GET, &path, None).await?;
        Ok(!answer.status.is_success())
    }
}
