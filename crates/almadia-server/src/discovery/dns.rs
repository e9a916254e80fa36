//! Queries recursive name servers for SRV records, which the system resolver cannot return.
//!
//! Queries use UDP, and fall back to TCP if the response is truncated. Nothing is cached.

use almadia_data_dir::rng::OsRng;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE};
use std::error::Error;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

const DNS_PORT: u16 = 53;

/// Resolver defaults and limits, from resolv.conf(5).
const TIMEOUT: Duration = Duration::from_secs(5);
const ATTEMPTS: usize = 2;
const SERVERS_MAX: usize = 3;

/// Host and port of each record.
pub(super) type SrvTargets = Vec<(String, u16)>;

/// Resolver configuration: name servers, and search rules for relative names.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Resolver {
    pub(super) servers: Vec<SocketAddr>,
    pub(super) search: Vec<String>,
    /// A name with fewer dots is tried with the search domains first.
    pub(super) ndots: usize,
    pub(super) timeout: Duration,
}

impl Resolver {
    pub(super) fn at(server: SocketAddr) -> Self {
        Self {
            servers: vec![server],
            ..Self::parse("")
        }
    }

    pub(super) fn of_system() -> Self {
        Self::parse(&String::from_utf8_lossy(
            &std::fs::read("/etc/resolv.conf").unwrap_or_default(),
        ))
    }

    /// Parses resolv.conf(5), skipping invalid lines like the C library.
    pub(super) fn parse(text: &str) -> Self {
        let (mut addresses, mut search, mut ndots) = (Vec::<IpAddr>::new(), Vec::new(), 1);
        for line in text.lines() {
            let mut words = line
                .split(['#', ';'])
                .next()
                .unwrap_or_default()
                .split_whitespace();
            match words.next() {
                Some("nameserver") => {
                    addresses.extend(words.next().and_then(|word| word.parse::<IpAddr>().ok()))
                }
                Some("search" | "domain") => {
                    let domains = words.map(|word| word.trim_end_matches('.').to_owned());
                    search = domains.filter(|domain| !domain.is_empty()).collect();
                }
                Some("options") => {
                    ndots = words
                        .find_map(|word| word.strip_prefix("ndots:")?.parse().ok())
                        .unwrap_or(ndots);
                }
                _ => {}
            }
        }
        if addresses.is_empty() {
            addresses.push(Ipv4Addr::LOCALHOST.into());
        }
        addresses.truncate(SERVERS_MAX);
        Self {
            servers: addresses
                .into_iter()
                .map(|address| (address, DNS_PORT).into())
                .collect(),
            search,
            ndots,
            timeout: TIMEOUT,
        }
    }

    /// Returns the lowercased SRV targets of the first search candidate that has records, or an empty list.
    pub(super) fn look_up_srv(&self, name: &str) -> Result<SrvTargets, String> {
        let mut outcome = Ok(Vec::new());
        for candidate in self.candidates(name) {
            match self.ask_servers(&candidate) {
                Ok(targets) if targets.is_empty() => {}
                Ok(targets) => return Ok(targets),
                Err(reason) => outcome = Err(reason),
            }
        }
        outcome
    }

    pub(super) fn candidates(&self, name: &str) -> Vec<String> {
        if let Some(absolute) = name.strip_suffix('.') {
            return vec![absolute.to_owned()];
        }
        let mut names: Vec<String> = self
            .search
            .iter()
            .map(|domain| format!("{name}.{domain}"))
            .collect();
        let position = if name.matches('.').count() >= self.ndots {
            0
        } else {
            names.len()
        };
        names.insert(position, name.to_owned());
        names
    }

    fn ask_servers(&self, name: &str) -> Result<SrvTargets, String> {
        let name = Name::new(name).map_err(|_| "not a valid DNS name")?;
        let mut reason = String::new();
        for server in self.servers.iter().cycle().take(self.servers.len() * ATTEMPTS) {
            match self.ask(*server, &name) {
                Ok(targets) => return Ok(targets),
                Err(error) => reason = format!("name server {server}: {error}"),
            }
        }
        Err(reason)
    }

    fn ask(&self, server: SocketAddr, name: &Name<'_>) -> Result<SrvTargets, Box<dyn Error>> {
        let mut query = Packet::new_query(OsRng::open()?.draw() as u16);
        query.set_flags(PacketFlag::RECURSION_DESIRED);
        query.questions.push(Question::new(
            name.clone(),
            TYPE::SRV.into(),
            CLASS::IN.into(),
            false,
        ));
        let bytes = query.build_bytes_vec()?;
        let mut response = self.exchange_udp(server, &bytes)?;
        // The flag is read from the header alone: the rest may end within a record.
        if simple_dns::header_buffer::has_flags(&response, PacketFlag::TRUNCATION)? {
            response = self.exchange_tcp(server, &bytes)?;
        }
        targets(&query, &response)
    }

    fn exchange_udp(&self, server: SocketAddr, query: &[u8]) -> Result<Vec<u8>, Box<dyn Error>> {
        let any: IpAddr = match server {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(server)?;
        socket.send(query)?;
        let (deadline, mut response) = (Instant::now() + self.timeout, vec![0; usize::from(u16::MAX)]);
        while let Some(left) = deadline
            .checked_duration_since(Instant::now())
            .filter(|left| !left.is_zero())
        {
            socket.set_read_timeout(Some(left))?;
            match socket.recv(&mut response) {
                // A message begins with its id.
                Ok(len) if response[..len].starts_with(&query[..2]) => return Ok(response[..len].to_vec()),
                Err(error) if ![ErrorKind::WouldBlock, ErrorKind::Interrupted].contains(&error.kind()) => {
                    return Err(error.into());
                }
                _ => {}
            }
        }
        Err(format!("no response within {:?}", self.timeout).into())
    }

    fn exchange_tcp(&self, server: SocketAddr, query: &[u8]) -> Result<Vec<u8>, Box<dyn Error>> {
        let mut stream = TcpStream::connect_timeout(&server, self.timeout)?;
        stream.set_read_timeout(Some(self.timeout))?;
        stream.write_all(&[&u16::try_from(query.len())?.to_be_bytes(), query].concat())?;
        let mut length = [0; 2];
        stream.read_exact(&mut length)?;
        let mut response = vec![0; usize::from(u16::from_be_bytes(length))];
        stream.read_exact(&mut response)?;
        Ok(response)
    }
}

pub(super) fn targets(query: &Packet<'_>, response: &[u8]) -> Result<SrvTargets, Box<dyn Error>> {
    let response = Packet::parse(response)?;
    if response.id() != query.id() || !response.has_flags(PacketFlag::RESPONSE) {
        return Err("the response does not match the query".into());
    }
    // Part of the members could bootstrap a cluster without the others.
    if response.has_flags(PacketFlag::TRUNCATION) {
        return Err("the response is truncated".into());
    }
    if ![RCODE::NoError, RCODE::NameError].contains(&response.rcode()) {
        return Err(format!("response code {:?}", response.rcode()).into());
    }
    let mut targets = Vec::new();
    for answer in &response.answers {
        let RData::SRV(record) = &answer.rdata else {
            continue;
        };
        let host = record.target.to_string().to_ascii_lowercase();
        if !host
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        {
            return Err(format!("the target {host:?} is not a host name").into());
        }
        // RFC 2782: the root as the target means that the service is not offered.
        if !record.target.get_labels().is_empty() {
            targets.push((host, record.port));
        }
    }
    Ok(targets)
}
