//! Load balancing when nodes are throttled, stopped or killed: hosts move to other nodes, budgets stay exact, and a job
//! that no node can run is reported as failed.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dolomedes_tests::cluster::TIMEOUT;
use dolomedes_tests::process::connections;
use dolomedes_tests::site::{Reply, Request};
use dolomedes_tests::wait::eventually;
use serde_json::Value;

use crate::jobs::{DEADLINE, Lab};

/// A node's entry in the output of `job show`.
fn on_node(shown: &Value, node: u64) -> &Value {
    let nodes = shown["nodes"].as_array().into_iter().flatten();
    nodes.into_iter().find(|found| found["node"] == node).unwrap_or(&Value::Null)
}

#[test]
fn a_rate_limited_node_releases_its_hosts_to_the_others() {
    let mut lab = Lab::new(3);
    let processes: Vec<u32> = (0..3).map(|place| lab.cluster.process(place).id()).collect();
    let (refused, id) = (processes[1], lab.cluster.nodes[1].id);
    let web = lab.web(111, 12, 12, Duration::from_millis(20));
    // Every host rejects one node, like a site that rate-limits by IP address.
    let clients: Arc<Mutex<HashMap<u64, bool>>> = Arc::default();
    for host in web.hosts() {
        let (pages, processes, clients) = (web.clone(), processes.clone(), clients.clone());
        lab.site.host(host, move |request: &Request| {
            let is_refused = *clients.lock().unwrap().entry(request.connection).or_insert_with(|| {
                connections(&processes).get(&[request.client_port, request.port]) == Some(&refused)
            });
            if is_refused { Reply::status(503) } else { pages.serve(request) }
        });
    }
    lab.submit("throttled", &web, &["--max-attempts", "10"]);
    eventually("its weight falls", DEADLINE, || {
        let shown = lab.show("throttled")?;
        let node = on_node(&shown, id);
        let low = node["weight"].as_f64().is_some_and(|weight| (0.1..0.5).contains(&weight));
        // The node's concurrency drops with its weight.
        if low && node["limit"].as_u64() < Some(32) { Ok(()) } else { Err(format!("{shown:#}")) }
    });
    let logs = lab.job(&["logs", "throttled"]).expect_code(0).stdout;
    let said = logs.lines().filter(|line| line.contains("weight 0.1")).collect::<Vec<_>>();
    assert!(said.len() == 1 && said[0].contains(&format!("node {id}:")), "{logs}");
    // The others fetch what it could not, before its attempts run out.
    lab.assert_whole("throttled", &web);
}

#[test]
fn budgets_are_exact_on_three_nodes_also_across_a_pause() {
    let lab = Lab::new(3);
    let web = lab.web(112, 9, 40, Duration::from_millis(20));
    lab.submit("pages", &web, &["--max-pages", "150", "--per-host", "4"]);
    lab.wait_for_pages("pages", 40);
    lab.job(&["pause", "pages"]).expect_code(0);
    lab.wait_for_state("pages", "paused");
    lab.job(&["resume", "pages"]).expect_code(0);
    let shown = lab.wait_for_state("pages", "finished");
    assert_eq!((&shown["pages"], &shown["budget_reached"]), (&Value::from(150), &Value::Bool(true)));
    assert_eq!(lab.export("pages").0.pages().len(), 150);
    assert_eq!(web.hosts().iter().map(|host| lab.site.log().pages(host)).sum::<usize>(), 150);

    lab.submit("hosts", &web, &["--max-pages-per-host", "15", "--per-host", "4"]);
    lab.job(&["wait", "hosts"]).expect_code(0);
    let mut pages: BTreeMap<String, usize> = BTreeMap::new();
    for url in lab.export("hosts").0.pages() {
        *pages.entry(url.split('/').nth(2).unwrap().to_owned()).or_default() += 1;
    }
    assert!(pages.len() == 9 && pages.values().all(|pages| *pages == 15), "{pages:?}");
}

#[test]
fn a_job_ends_when_and_only_when_nothing_is_left() {
    let lab = Lab::new(3);
    let web = lab.web(113, 3, 10, Duration::ZERO);
    // One page takes long, and only it leads to the rest of its host.
    let slow = web.clone();
    lab.site.host(&web.hosts()[0], move |request: &Request| match request.path.as_str() {
        "/" => slow.serve(request).after(Duration::from_secs(4)),
        _ => slow.serve(request),
    });
    lab.submit("patient", &web, &[]);
    let seen = eventually("the job ends", DEADLINE, || {
        let shown = lab.show("patient")?;
        let left =
            ["ready", "delayed", "leased"].map(|count| shown[count].as_u64().unwrap()).iter().sum::<u64>();
        match (shown["state"].as_str(), left) {
            (Some("finished"), 0) => Ok(shown),
            (Some("running"), _) => Err(format!("{shown:#}")),
            wrong => panic!("{wrong:?} in {shown:#}"),
        }
    });
    assert_eq!(seen["urls"].as_u64(), Some(seen["done"].as_u64().unwrap() + seen["dead"].as_u64().unwrap()));
    lab.assert_whole("patient", &web);
}

#[test]
fn hosts_of_a_stopped_node_are_free_at_once_and_those_of_a_dead_one_soon() {
    let mut lab = Lab::new(3);
    let web = lab.web(114, 30, 60, Duration::from_millis(250));
    lab.submit("moving", &web, &[]);
    lab.wait_for_pages("moving", 60);
    lab.cluster.stop(0).expect_code(143);
    let shown = lab.show("moving").unwrap();
    assert_eq!((&shown["lost"], &shown["state"]), (&Value::from(0), &Value::from("running")), "{shown:#}");
    lab.cluster.restart(0);
    lab.wait_for_pages("moving", 160);
    // The hosts were released, so no lease expired.
    assert_eq!(lab.show("moving").unwrap()["lost"], 0);
    lab.cluster.kill(1);
    // The others do everything that is left, without it.
    let shown = lab.wait_for_state("moving", "finished");
    assert!(shown["lost"].as_u64() > Some(0), "{shown:#}");
    lab.cluster.restart(1);
    lab.assert_whole("moving", &web);
}

#[test]
fn a_drained_node_releases_its_hosts_until_it_is_resumed() {
    let lab = Lab::new(3);
    let web = lab.web(119, 30, 100, Duration::from_millis(250));
    lab.submit("leaving", &web, &[]);
    lab.wait_for_pages("leaving", 60);
    let leader = lab.cluster.nodes[lab.cluster.leader(0)].id;
    for node in [leader, lab.cluster.nodes.iter().map(|node| node.id).find(|id| *id != leader).unwrap()] {
        let wait_for_work = |what: &str, works: bool| {
            eventually(what, TIMEOUT, || {
                let shown = lab.show("leaving")?;
                let here = on_node(&shown, node);
                if here["working"] == works { Ok(()) } else { Err(format!("{here:#}")) }
            });
        };
        wait_for_work("it crawls", true);
        lab.cluster.command(&["cluster", "drain", &node.to_string()]).expect_code(0);
        wait_for_work("it has released all its hosts", false);
        lab.cluster.command(&["cluster", "drain", "--undo", &node.to_string()]).expect_code(0);
        wait_for_work("it crawls again", true);
    }
    // No lease expired.
    assert_eq!(lab.show("leaving").unwrap()["lost"], 0);
    lab.assert_whole("leaving", &web);
}

#[test]
fn a_job_that_no_node_can_work_on_is_failed_until_the_cause_is_gone() {
    let lab = Lab::new(3);
    let web = lab.web(115, 3, 10, Duration::ZERO);
    // Block each node's `jobs` directory with a file.
    let places: Vec<_> = lab.cluster.nodes.iter().map(|node| node.dir().join("jobs")).collect();
    places.iter().for_each(|place| std::fs::write(place, "in the way").unwrap());
    lab.submit("stuck", &web, &[]);
    let waited = lab.job(&["wait", "stuck"]).expect_code(1);
    assert!(
        waited.stdout.contains("failed") && waited.stdout.contains("cannot create"),
        "{}",
        waited.diagnostics()
    );
    let shown = lab.show("stuck").unwrap();
    assert_eq!(shown["state"], "failed", "{shown:#}");
    // One node is enough.
    std::fs::remove_file(&places[2]).unwrap();
    lab.wait_for_state("stuck", "finished");
    places[..2].iter().for_each(|place| std::fs::remove_file(place).unwrap());
    eventually("no node reports a failure", TIMEOUT, || {
        let shown = lab.show("stuck")?;
        let trouble = shown["nodes"].as_array().unwrap().iter().any(|node| !node["trouble"].is_null());
        if trouble { Err(format!("{shown:#}")) } else { Ok(()) }
    });
    lab.assert_whole("stuck", &web);
}
