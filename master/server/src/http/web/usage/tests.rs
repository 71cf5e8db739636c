//! Responses in the form of Apache Mesos (`src/slave/http.cpp`, `__containers`), and the sampler's limits on a paused clock.

use std::sync::atomic::{AtomicUsize, Ordering};

use authorization::Rights;
use master_core::fixture::{Fixture, launch, task_info, task_with_executor};
use master_core::ids::FrameworkId;
use serde_json::json;

use super::*;

#[test]
fn containers_are_attributed_by_framework_and_executor() {
    let mut fixture = Fixture::new();
    let (one, other, agent) = (fixture.framework(&[]), fixture.framework(&[]), fixture.agent(0));
    for (framework, id) in [(&one, "web"), (&other, "web"), (&one, "bare")] {
        fixture.apply(launch(framework, &agent, vec![task_info(&agent, id, 0.1)]));
        fixture.status(framework, &agent, id, TaskState::TaskRunning, 1);
    }
    for id in ["a", "b"] {
        fixture.apply(launch(
            &one,
            &agent,
            vec![task_with_executor(&one, &agent, id, "shared")],
        ));
        fixture.status(&one, &agent, id, TaskState::TaskRunning, 1);
    }
    let take = |at: f64, seconds: f64, previous: Option<&Sample>| {
        let entry = |framework: &FrameworkId, executor: &str, factor: u32| {
            json!({
                "framework_id": framework.as_str(), "executor_id": executor, "container_id": factor.to_string(),
                "statistics": {
                    "timestamp": at, "cpus_limit": 1.1, "mem_rss_bytes": factor << 20,
                    "cpus_user_time_secs": seconds * f64::from(factor), "cpus_system_time_secs": seconds,
                },
            })
        };
        let body = json!([
            entry(&one, "web", 1), entry(&other, "web", 2), entry(&one, "shared", 4), entry(&one, "unregistered", 8),
            {"framework_id": one.as_str(), "executor_id": "bare", "container_id": "bare"},
            {"container_id": "nested", "statistics": {"timestamp": at, "mem_rss_bytes": 1 << 30}},
        ]);
        let access = Access {
            is_read_only: true,
            is_challenged: false,
        };
        let containers = fetch::decode(body.to_string().into(), access).unwrap();
        Sample::new(
            &fixture.registry,
            &Rights::new(None, None),
            &agent,
            &containers,
            previous,
        )
    };
    let first = take(100.0, 50.0, None);
    assert!(first.lacks_baseline && first.total.cpus.is_none());
    let second = take(104.0, 51.0, Some(&first));
    let of = |framework, id: &str| {
        second
            .of_task(fixture.registry.task(framework, &id.into()).unwrap())
            .unwrap()
    };
    for (usage, expected) in [
        (of(&one, "web"), (Some(0.5), Some(1.0), None)),
        (of(&other, "web"), (Some(0.75), Some(2.0), None)),
        (of(&one, "a"), (Some(1.25), Some(4.0), Some(sample::SHARED))),
        (&second.total, (Some(2.5), Some(7.0), Some(sample::PARTIAL))),
    ] {
        assert_eq!((usage.cpus, usage.mem, usage.note.as_deref()), expected);
    }
    assert_eq!(of(&one, "bare").mem, None);
    for (at, seconds) in [(104.0, 52.0), (108.0, 3.0)] {
        assert_eq!(take(at, seconds, Some(&second)).total.cpus, None);
    }
}

#[tokio::test(start_paused = true)]
async fn agents_that_hang_cost_a_bounded_number_of_requests_and_entries() {
    let (sampler, requests) = (Arc::new(Sampler::default()), Arc::new(AtomicUsize::new(0)));
    let view = |number: usize| {
        let key = (None, number.to_string().as_str().into());
        let (usage, due) = sampler.read(&key, |sample| Some(&sample.total));
        if let Some(entry) = due {
            let (sampler, requests) = (sampler.clone(), requests.clone());
            let hang = move |_| {
                requests.fetch_add(1, Ordering::Relaxed);
                std::future::pending()
            };
            tokio::spawn(async move { sampler.refresh(key, entry, hang).await });
        }
        usage.note.unwrap()
    };
    let requests_after = async |time| {
        sleep(time).await;
        requests.swap(0, Ordering::Relaxed)
    };
    assert!((0..SLOTS).all(|number| view(number) == NOT_YET && view(number) == NOT_YET));
    assert_eq!(requests_after(TIMEOUT + RETRY_INTERVAL * 2).await, SLOTS);
    assert!((0..SLOTS).all(|number| view(number).contains("did not respond")));
    assert_eq!(requests_after(TIMEOUT / 3).await, RETRY_SLOTS);

    let rejected = (0..20_000).filter(|number| view(*number).contains("Too many"));
    assert_eq!(rejected.count(), 20_000 - ENTRIES_MAX);
    assert_eq!(requests_after(TIMEOUT / 3).await, SLOTS);
    sleep(Duration::from_secs(600)).await;
    sampler.drop_idle();
    assert!(locked(&sampler.entries).is_empty());
}
