//! Bootstraps a cluster from the SRV records of a test DNS server.

use crate::deployment::{Deployment, PROGRAM, refused};
use almadia_etcd::proto::etcdserverpb::Member;
use simple_dns::rdata::{RData, SRV};
use simple_dns::{CLASS, Name, Packet, RCODE, ResourceRecord};
use std::net::{SocketAddr, UdpSocket};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Starts a DNS server that runs until the process exits. Returns its address and a query counter.
fn name_server(ports: Vec<u16>) -> (SocketAddr, Arc<AtomicUsize>) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let (address, queries) = (socket.local_addr().unwrap(), Arc::new(AtomicUsize::new(0)));
    let counter = queries.clone();
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((len, client)) = socket.recv_from(&mut query) {
            counter.fetch_add(1, Ordering::SeqCst);
            let mut packet = Packet::parse(&query[..len]).unwrap().into_reply();
            let name = packet.questions[0].qname.clone();
            let record = |port: &u16| {
                let record = SRV {
                    priority: 0,
                    weight: 0,
                    port: *port,
                    target: Name::new_unchecked("localhost"),
                };
                ResourceRecord::new(name.clone(), CLASS::IN, 60, RData::SRV(record))
            };
            match name.to_string().as_str() {
                "_etcd-server-blue._tcp.example.test" => packet.answers = ports.iter().map(record).collect(),
                _ => *packet.rcode_mut() = RCODE::NameError,
            }
            socket
                .send_to(&packet.build_bytes_vec().unwrap(), client)
                .unwrap();
        }
    });
    (address, queries)
}

fn command(deployment: &Deployment, ordinal: usize, resolver: SocketAddr, service: &str) -> Command {
    let member = &deployment.cluster.members()[ordinal];
    let mut command = Command::new(PROGRAM);
    command
        .arg("server")
        .arg("--data-dir")
        .arg(&member.data_dir)
        .args([
            format!("--name=infra{ordinal}"),
            format!("--listen-client-urls={}", deployment.urls[ordinal]),
            format!("--listen-peer-urls={}", member.peer_url),
            format!("--initial-advertise-peer-urls={}", member.peer_url),
            "--discovery-srv=example.test".to_owned(),
            format!("--discovery-srv-name={service}"),
            format!("--discovery-srv-resolver={resolver}"),
        ]);
    command
}

async fn wait_for_names(deployment: &Deployment, count: usize) {
    let has_names = |members: &[Member]| {
        (0..count).all(|ordinal| {
            members
                .iter()
                .any(|member| member.name == format!("infra{ordinal}"))
        })
    };
    assert_eq!(
        deployment.lists(0, "the members' names", has_names).await.len(),
        3
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_bootstrap_from_dns_and_restart_without_it() {
    let mut deployment = Deployment::planned(3);
    let port = |url: &str| url.rsplit(':').next().unwrap().parse().unwrap();
    let (resolver, queries) = name_server(
        deployment
            .cluster
            .members()
            .iter()
            .map(|one| port(&one.peer_url))
            .collect(),
    );
    let start = |deployment: &mut Deployment, ordinal| {
        let command = command(deployment, ordinal, resolver, "blue");
        deployment.cluster.start_as(ordinal, command).unwrap();
    };
    assert!(
        refused(command(&deployment, 0, resolver, "green"))
            .await
            .contains("no SRV records")
    );

    // A majority bootstraps, and the third member comes when the others have their own names.
    (0..2).for_each(|ordinal| start(&mut deployment, ordinal));
    wait_for_names(&deployment, 2).await;
    deployment.cluster.kill_all();
    let queries_before = queries.load(Ordering::SeqCst);
    (0..2).for_each(|ordinal| start(&mut deployment, ordinal));
    wait_for_names(&deployment, 2).await;
    assert_eq!(queries.load(Ordering::SeqCst), queries_before);
    start(&mut deployment, 2);
    wait_for_names(&deployment, 3).await;
    deployment.caught_up().await;
}
