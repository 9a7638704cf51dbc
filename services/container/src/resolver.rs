//! The name server at 127.0.0.11, where programs and configuration files expect Docker's. It relays to the name server of the
//! container's network, or for other domains to those of its spec.
//! A name without a dot is also looked for in the search domains, because the resolvers of nginx and HAProxy do not do that.
//!
//! The program may need port 53, so the packet filter redirects it to other ports.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use crate::{children, error::or_not, links};

pub(crate) const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
const PORT: u16 = 53;

/// Number of queries at the same time. Further ones are dropped, and clients repeat them.
const QUERIES_MAX: usize = 32;

/// Time limit for an answer, and for a silent connection.
const ANSWER_MAX: Duration = Duration::from_secs(4);

/// Maximum size of a message over UDP, and the size of its header (RFC 1035, section 4.1).
const MESSAGE_BYTES_MAX: usize = 4096;
const HEADER_BYTES: usize = 12;

/// Types of the records with addresses: A and AAAA.
const ADDRESS_TYPES: [[u8; 2]; 2] = [[0, 1], [0, 28]];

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
            in_turn(move || socket.send_to(&answer(&query)?, client).map(drop));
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
    let (own, upstream): (_, Vec<_>) =
        (words("nameserver ").find_map(server), known.upstream.iter().filter_map(|word| server(word)).collect());
    (
        own,
        words("search ").map(str::to_owned).collect(),
        if upstream.is_empty() { Vec::from_iter(own) } else { upstream },
    )
}

fn relay(mut client: &TcpStream) -> io::Result<()> {
    let server = TcpStream::connect_timeout(settings().2.first().ok_or(io::ErrorKind::NotFound)?, ANSWER_MAX)?;
    [client, &server].into_iter().try_for_each(|stream| stream.set_read_timeout(Some(ANSWER_MAX)))?;
    thread::scope(|scope| {
        let (mut from, mut to) = (client, &server);
        thread::Builder::new().spawn_scoped(scope, move || {
            io::copy(&mut from, &mut to).and_then(|_count| to.shutdown(Shutdown::Write))
        })?;
        io::copy(&mut &server, &mut client).map(drop)
    })
}

fn ask(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let (socket, mut reply) = (UdpSocket::bind((any, 0))?, [0; MESSAGE_BYTES_MAX]);
    socket.connect(server).and_then(|()| socket.set_read_timeout(Some(ANSWER_MAX)))?;
    socket.send(query).and_then(|_count| socket.recv(&mut reply)).map(|length| reply[..length].to_vec())
}

fn answer(query: &[u8]) -> io::Result<Vec<u8>> {
    let (own, domains, upstream) = settings();
    let name = query.get(..name_end(query, HEADER_BYTES).unwrap_or_default()).unwrap_or_default().to_ascii_lowercase();
    for (server, domain) in own.into_iter().flat_map(|server| domains.iter().map(move |domain| (server, domain))) {
        if name.ends_with(&[labels(domain), vec![0]].concat()) {
            return ask(server, query);
        } else if let Some(longer) = with_domain(query, domain)
            && let Some(reply) = without_domain(query, &ask(server, &longer)?)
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
