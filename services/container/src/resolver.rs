//! The name server at 127.0.0.11, where programs and configuration files expect Docker's. It answers the names of the container's
//! networks itself. It relays others to the name servers of these networks, or outside their domains to those of its spec.
//! A name without a dot is also looked for in the search domains, because the resolvers of nginx and HAProxy do not do that.
//!
//! The program may need port 53, so the packet filter redirects it to other ports.

use std::{
    io::{self, Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use crate::{children, error::or_not, links, names};

pub(crate) const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
const PORT: u16 = 53;

/// Number of queries at the same time. Further ones are dropped, and clients repeat them.
const QUERIES_MAX: usize = 256;

/// Time limit for an answer, and for a silent connection.
const ANSWER_MAX: Duration = Duration::from_secs(4);

/// Maximum size of a message over UDP, and the size of its header (RFC 1035, section 4.1).
const MESSAGE_BYTES_MAX: usize = 4096;
const HEADER_BYTES: usize = 12;

/// Types of the records with addresses: A and AAAA.
const ADDRESS_TYPES: [[u8; 2]; 2] = [[0, 1], [0, 28]];

/// Type of the record with the name of an address.
const POINTER_TYPE: [u8; 2] = [0, 12];

/// Time for which a client may keep the address of a container, in seconds. Replicas come and go.
const LIFETIME_S: u32 = 10;

/// Size of a reply that every client accepts (RFC 1035, section 4.2.1). Further addresses are left out.
const REPLY_BYTES_MAX: usize = 512;

/// Result code of a query that no server has answered.
const SERVER_FAILURE: u8 = 2;

/// Function that sends a query to a server, and returns the reply.
type Transport = fn(SocketAddr, &[u8]) -> io::Result<Vec<u8>>;

/// Starts to answer.
pub(crate) fn start() -> io::Result<()> {
    let (datagrams, streams) = (Arc::new(UdpSocket::bind((ADDRESS, 0))?), TcpListener::bind((ADDRESS, 0))?);
    let rule = |protocol, to: SocketAddr| format!("ip daddr {ADDRESS} {protocol} dport {PORT} dnat to {to};");
    let rules = rule("udp", datagrams.local_addr()?) + &rule("tcp", streams.local_addr()?);
    let mut nft = Command::new("nft");
    nft.arg(format!("table ip acp {{ chain queries {{ type nat hook output priority -100; {rules} }}; }}"));
    children::check(nft)?;
    thread::Builder::new().spawn(move || {
        let mut query = [0; MESSAGE_BYTES_MAX];
        while let Ok((length, client)) = datagrams.recv_from(&mut query) {
            let (socket, query) = (Arc::clone(&datagrams), query[..length].to_vec());
            in_turn(move || socket.send_to(&respond(&query, ask)?, client).map(drop));
        }
    })?;
    thread::Builder::new()
        .spawn(move || streams.incoming().flatten().for_each(|client| in_turn(move || relay(&client))))
        .map(drop)
}

fn in_turn(work: impl FnOnce() -> io::Result<()> + Send + 'static) {
    static RUNNING: AtomicUsize = AtomicUsize::new(0);
    let done = || RUNNING.fetch_sub(1, Ordering::Relaxed);
    let counted = move || {
        or_not(work());
        done();
    };
    if RUNNING.fetch_add(1, Ordering::Relaxed) >= QUERIES_MAX || thread::Builder::new().spawn(counted).is_err() {
        done();
    }
}

/// Returns the name server of the networks, their domains, and the servers for all other names.
fn settings() -> (Option<SocketAddr>, Vec<String>, Vec<SocketAddr>) {
    let known = links::known().clone();
    let words =
        |key| known.of_networks.lines().filter_map(move |line| line.strip_prefix(key)).flat_map(str::split_whitespace);
    let server = |word: &str| Some((word.parse::<IpAddr>().ok().filter(|server| *server != ADDRESS)?, PORT).into());
    let (own, upstream): (Vec<_>, Vec<_>) = (
        words("nameserver ").filter_map(server).collect(),
        known.upstream.iter().filter_map(|word| server(word)).collect(),
    );
    (
        own.first().copied(),
        words("search ").map(str::to_owned).collect(),
        if upstream.is_empty() { own } else { upstream },
    )
}

/// Answers the queries on a connection, until it ends.
fn relay(client: &TcpStream) -> io::Result<()> {
    loop {
        send(client, &respond(&receive(client)?, ask_over_tcp)?)?;
    }
}

fn ask_over_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let server = TcpStream::connect_timeout(&server, ANSWER_MAX)?;
    send(&server, query).and_then(|()| receive(&server))
}

fn send(mut stream: &TcpStream, message: &[u8]) -> io::Result<()> {
    stream.set_write_timeout(Some(ANSWER_MAX))?;
    stream.write_all(&[&u16::try_from(message.len()).map_err(io::Error::other)?.to_be_bytes(), message].concat())
}

fn receive(mut stream: &TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 2];
    stream.set_read_timeout(Some(ANSWER_MAX)).and_then(|()| stream.read_exact(&mut length))?;
    let mut message = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut message).map(|()| message)
}

fn ask(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let (socket, mut reply) = (UdpSocket::bind((any, 0))?, [0; MESSAGE_BYTES_MAX]);
    socket.connect(server).and_then(|()| socket.set_read_timeout(Some(ANSWER_MAX)))?;
    socket.send(query).and_then(|_count| socket.recv(&mut reply)).map(|length| reply[..length].to_vec())
}

fn respond(query: &[u8], ask: Transport) -> io::Result<Vec<u8>> {
    static TURN: AtomicUsize = AtomicUsize::new(0);
    let own = own_answer(query, names::tables(), || TURN.fetch_add(1, Ordering::Relaxed));
    let reply = own.or_else(|| answer(query, ask).ok()).or_else(|| reply(query, SERVER_FAILURE, Vec::new()));
    reply.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Answers a query for a name or an address in the container's networks. `turn` decides which address comes first.
fn own_answer(query: &[u8], tables: impl Iterator<Item = String>, turn: impl Fn() -> usize) -> Option<Vec<u8>> {
    let (mut rest, mut parts) = (query.get(HEADER_BYTES..)?, Vec::new());
    while let [length @ 1..64, after @ ..] = rest {
        let (label, after) = after.split_at_checked(usize::from(*length))?;
        parts.push(String::from_utf8_lossy(label).to_ascii_lowercase());
        rest = after;
    }
    let (name, kind) = (parts.join("."), *rest.strip_prefix(&[0])?.first_chunk::<2>()?);
    if kind == POINTER_TYPE {
        return reply(query, 0, vec![[labels(&names::owner(tables, &name)?), vec![0]].concat()]);
    }
    let is_ipv6 = ADDRESS_TYPES.iter().position(|known| *known == kind)? == 1;
    let bytes = |address: IpAddr| match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    let found = names::addresses(tables, &name)?.into_iter().filter(|address| address.is_ipv6() == is_ipv6);
    let mut found: Vec<_> = found.map(bytes).collect();
    if let count @ 2.. = found.len() {
        found.rotate_left(turn() % count);
    }
    reply(query, 0, found)
}

/// Returns a reply with a record of the requested type for each of the values.
fn reply(query: &[u8], code: u8, values: Vec<Vec<u8>>) -> Option<Vec<u8>> {
    let mut reply = query.get(..name_end(query, HEADER_BYTES)? + 4)?.to_vec();
    let type_and_class = *reply.last_chunk::<4>()?;
    // A response with recursion, to one question.
    reply[2..HEADER_BYTES].copy_from_slice(&[0x80 | query[2] & 1, 0x80 | code, 0, 1, 0, 0, 0, 0, 0, 0]);
    for value in values {
        let length = u16::try_from(value.len()).ok()?.to_be_bytes();
        let record = [&[0xc0, 12][..], &type_and_class, &LIFETIME_S.to_be_bytes(), &length, &value].concat();
        if reply.len() + record.len() <= REPLY_BYTES_MAX {
            reply.extend(record);
            reply[7] += 1;
        }
    }
    Some(reply)
}

fn answer(query: &[u8], ask: Transport) -> io::Result<Vec<u8>> {
    let (own, domains, upstream) = settings();
    let name = query.get(..name_end(query, HEADER_BYTES).unwrap_or_default()).unwrap_or_default().to_ascii_lowercase();
    for (server, domain) in own.into_iter().flat_map(|server| domains.iter().map(move |domain| (server, domain))) {
        if name.ends_with(&[labels(domain), vec![0]].concat()) {
            return ask(server, query);
        } else if let Some(longer) = with_domain(query, domain)
            && let Some(reply) = without_domain(query, &ask(server, &longer).unwrap_or_default())
        {
            return Ok(reply);
        }
    }
    upstream.into_iter().find_map(|server| ask(server, query).ok()).ok_or_else(|| io::ErrorKind::TimedOut.into())
}

/// Encodes a domain, without the zero at its end.
fn labels(domain: &str) -> Vec<u8> {
    domain.split_terminator('.').flat_map(|label| u8::try_from(label.len()).into_iter().chain(label.bytes())).collect()
}

/// Returns where the name at a position ends.
fn name_end(message: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *message.get(at)? {
            0 => return Some(at + 1),
            // A pointer to an earlier name.
            0xc0.. => return Some(at + 2),
            length => at += 1 + usize::from(length),
        }
    }
}

/// Appends a domain to a query for the address of a name without a dot.
fn with_domain(query: &[u8], domain: &str) -> Option<Vec<u8>> {
    let (start, rest) = query.split_at_checked(HEADER_BYTES + 1 + usize::from(*query.get(HEADER_BYTES)?))?;
    let [0, high, low, ..] = rest else { return None };
    ADDRESS_TYPES.contains(&[*high, *low]).then(|| [start, &labels(domain), rest].concat())
}

/// Turns the reply for the longer name into one for the query, unless that name does not exist.
fn without_domain(query: &[u8], reply: &[u8]) -> Option<Vec<u8>> {
    let number = |at: usize| Some(u16::from_be_bytes(*reply.get(at..)?.first_chunk()?));
    number(2).filter(|flags| flags.trailing_zeros() >= 4)?;
    let (mut at, mut count, mut records) = (name_end(reply, HEADER_BYTES)? + 4, 0_u16, Vec::new());
    for _record in 0..number(6)? {
        // Type, class, lifetime and the length of the data follow the name.
        let start = name_end(reply, at)?;
        at = start + 10 + usize::from(number(start + 8)?);
        if ADDRESS_TYPES.contains(&number(start)?.to_be_bytes()) {
            // The name of the question.
            records.extend([0xc0, 12].iter().chain(reply.get(start..at)?));
            count += 1;
        }
    }
    let question = query.get(HEADER_BYTES..name_end(query, HEADER_BYTES)? + 4)?;
    Some([&reply[..6], &count.to_be_bytes(), &[0; 4], question, &records].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_of_the_network_is_answered_in_any_case_and_its_addresses_take_turns() {
        let tables = || std::iter::once("my_db.v2 10.0.0.2\nmy_db.v2 10.0.0.3\n".to_owned());
        let query = |kind: u8| [&b"id\x01\0\0\x01\0\0\0\0\0\0\x05My_DB\x02v2\0\0"[..], &[kind, 0, 1]].concat();
        let summary = |kind, turn| {
            own_answer(&query(kind), tables(), || turn).map(|reply| (reply[3], reply[7], reply[reply.len() - 1]))
        };
        assert_eq!([summary(1, 0), summary(1, 1)], [Some((0x80, 2, 3)), Some((0x80, 2, 2))]);
        assert_eq!([summary(28, 0), summary(16, 0)], [Some((0x80, 0, 1)), None], "it has no IPv6 address, and no text");
        assert!(
            (0..query(1).len()).all(|length| own_answer(&query(1)[..length], tables(), || 0).is_none()),
            "it is cut off"
        );
    }

    #[test]
    fn a_name_without_a_dot_gets_the_address_that_it_has_in_a_domain() {
        let query = b"id\x01\0\0\x01\0\0\0\0\0\0\x02db\0\0\x01\0\x01";
        let longer = with_domain(query, "shop.acp").expect("it has no dot");
        assert_eq!((&longer[12..], with_domain(&longer, "acp")), (&b"\x02db\x04shop\x03acp\0\0\x01\0\x01"[..], None));
        let (header, record) = (b"id\x81\x80\0\x01\0\x01\0\0\0\0", b"\xc0\x0c\0\x01\0\x01\0\0\0\x05\0\x04\x0a\0\0\x07");
        let mut reply = [header, &longer[12..], record].concat();
        assert_eq!(without_domain(query, &reply), Some([header, &query[12..], record].concat()));
        assert!((0..reply.len()).all(|length| without_domain(query, &reply[..length]).is_none()), "it is cut off");
        reply[3] |= 3;
        assert_eq!(without_domain(query, &reply), None, "the name does not exist");
    }
}
