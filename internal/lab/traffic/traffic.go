// Package traffic generates and measures packets for drills. A Spec describes the work of one node.
// Send transmits its Flows, which imitate the vectors of package attack, and runs its Trips, which
// are legitimate requests that expect a response. Receive serves those requests and counts the
// packets that arrive. Both write their counts per class and 10 ms bucket as lines of JSON (see
// Sample).
//
// Every packet of a flow carries a mark that identifies its class, so that the receiver can
// classify it regardless of the sender. The mark is in the payload or, for TCP, in the sequence and
// acknowledgement numbers.
//
// The package knows nothing about clusters, routers or topologies, and runs in the network
// namespace of its process. It is meant for labs: it requires Linux and root, and limits the rate
// and duration of what it sends. `tidegate lab traffic`, package drill and the lab's detector use
// it.
package traffic

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
)

// These constants limit the traffic of one process and set the resolution of its counts.
const (
	// MaxPacketsPerSecond limits the combined rate of all flows that are active at the same time.
	MaxPacketsPerSecond = 20_000
	// MaxDuration is the latest time at which a flow or trip may end, relative to the start of
	// Send.
	MaxDuration = 30 * time.Minute
	// MaxTransfer is the maximum number of bytes that a trip may upload or download, both per
	// request and per second.
	MaxTransfer = 12_500_000
	// Bucket is the period that one Sample covers.
	Bucket = 10 * time.Millisecond
)

// HTTPSPort is the default port of HTTPS and Bulk trips.
const HTTPSPort = 443

// Other is the class of packets that have no known mark and match no Watch.
const Other = "other"

// Spec describes the work of one node. Send uses its Flows and Trips, and Receive counts packets
// and serves its Answers, so one file can serve both ends. Times are relative to the start of Send
// or Receive.
type Spec struct {
	// Duration is how long Receive runs. If it is zero, Receive runs until its context is done.
	// Send ignores it and ends with the last flow or trip.
	Duration time.Duration `yaml:"duration,omitempty"`
	// Interfaces lists the interfaces on which Receive counts inbound packets. The default is all
	// except loopback.
	Interfaces []string `yaml:"interfaces,omitempty"`
	// Totals suppresses all output except the final summary.
	Totals bool `yaml:"totals,omitempty"`
	// Classes lists the classes that Receive recognises in addition to those of Flows. It is needed
	// if the flows are defined in another file.
	Classes []string `yaml:"classes,omitempty"`
	Flows   []Flow   `yaml:"flows,omitempty"`
	Trips   []Trip   `yaml:"trips,omitempty"`
	Answers []Answer `yaml:"answers,omitempty"`
	Watches []Watch  `yaml:"watches,omitempty"`
}

// Flow is a one-way stream of packets: an attack, or legitimate traffic that resembles one.
type Flow struct {
	// Class is a freely chosen name under which the packets are counted, such as attack,
	// legitimate, link or office.
	Class string `yaml:"class"`
	// Vector is the attack vector that the packets imitate. Vectors lists the valid values.
	Vector attack.Vector `yaml:"vector"`
	// Destinations lists the target prefixes. The packets cycle through all their addresses, so a
	// prefix with many addresses produces carpet bombing.
	Destinations []Prefix `yaml:"destinations"`
	// Sources are the prefixes from which spoofed source addresses are picked at random. The
	// defaults are the benchmarking ranges 198.18.0.0/15 and 2001:2::/48 (RFC 2544, RFC 5180).
	Sources []Prefix `yaml:"sources,omitempty"`
	// Protocol is the IP protocol for vectors that specify none (carpet_bombing, fragment_flood,
	// unknown). The default is UDP.
	Protocol uint8 `yaml:"protocol,omitempty"`
	// SourcePorts and DestinationPorts are the ranges from which ports are picked at random. The
	// defaults depend on the vector.
	SourcePorts      []Ports `yaml:"source_ports,omitempty"`
	DestinationPorts []Ports `yaml:"destination_ports,omitempty"`
	// Size is the length of a whole IP packet in octets. The default depends on the vector. Packets
	// longer than 1,500 octets are fragmented.
	Size int `yaml:"size,omitempty"`
	// PPS is the rate in packets per second. Each fragment counts as a packet.
	PPS int `yaml:"pps"`
	// Start is the delay before the flow begins, and Duration is how long it lasts.
	Start    time.Duration `yaml:"start,omitempty"`
	Duration time.Duration `yaml:"duration"`
	// Pulse optionally makes the flow alternate between sending and pausing.
	Pulse *Pulse `yaml:"pulse,omitempty"`
}

// Pulse makes a flow alternate between sending and pausing. The field On is the length of each
// sending phase, and the field Off that of each pause. The flow begins by sending.
type Pulse struct {
	On  time.Duration `yaml:"on"`
	Off time.Duration `yaml:"off"`
}

// Kind selects the protocol of a Trip or an Answer.
type Kind string

// The kinds of trips.
const (
	// TCP opens a new connection for each request, reads the response and closes the connection.
	TCP Kind = "tcp"
	// HTTPS opens a new TLS connection for each request. Its ClientHello spans two TCP segments.
	HTTPS Kind = "https"
	// Bulk makes HTTPS requests one after the other on a single connection, and reconnects when a
	// request times out.
	Bulk Kind = "bulk"
	// BGP imitates a BGP session: it sends KEEPALIVE messages (RFC 4271 section 4.4) on one
	// connection and expects one in response to each. It reconnects if the connection breaks.
	BGP Kind = "bgp"
	// DNS sends an address query over UDP and expects a response with the same ID.
	DNS Kind = "dns"
	// Ping sends an ICMP echo request.
	Ping Kind = "ping"
	// PMTUD tests path MTU discovery (RFC 1191, RFC 8201). It sends a UDP packet of Trip.Size
	// octets with fragmentation forbidden. The path must have a smaller MTU, and the trip expects
	// the resulting ICMP error.
	//
	// In a lab, lower the MTU with a route (ip route add … mtu 1400). A veth with a smaller MTU
	// would also drop the long packets that it receives.
	PMTUD Kind = "pmtud"
	// Traceroute sends a UDP packet with a TTL of Hops, and expects an ICMP error from the router
	// at which it expires or from the destination. It imitates an operator who traces to or through
	// a link address.
	Traceroute Kind = "traceroute"
)

// Trip is legitimate traffic that repeatedly sends a request and expects a response. It uses
// ordinary kernel sockets, so addressing, NAT and firewalls affect it like the traffic of any
// program.
type Trip struct {
	Class string `yaml:"class"`
	Kind  Kind   `yaml:"kind"`
	// From is an optional source address, which must belong to this node. By default, the kernel
	// chooses one.
	From netip.Addr `yaml:"from"`
	To   netip.Addr `yaml:"to"`
	// Port is the destination port. The default is 80 for TCP, 443 for HTTPS and Bulk, 179 for BGP,
	// 53 for DNS, and 33434 for PMTUD and Traceroute.
	Port uint16 `yaml:"port,omitempty"`
	// Size is the length of a whole PMTUD packet in octets. The default is 1,500.
	Size int `yaml:"size,omitempty"`
	Hops int `yaml:"hops,omitempty"` // TTL for Traceroute
	// Every is the interval between requests, at least 10 ms. The default is 100 ms, or 1 s for
	// Traceroute, because routers respond no faster (net.ipv4.icmp_ratelimit on Linux).
	Every time.Duration `yaml:"every,omitempty"`
	// Patience is the timeout after which a request counts as lost. The default is 1 s.
	Patience time.Duration `yaml:"patience,omitempty"`
	Start    time.Duration `yaml:"start,omitempty"`
	Duration time.Duration `yaml:"duration"`

	// The following fields apply only to HTTPS and Bulk trips.
	Upload     int    `yaml:"upload,omitempty"`     // bytes of each request
	Download   int    `yaml:"download,omitempty"`   // bytes of each response
	Congestion string `yaml:"congestion,omitempty"` // cubic (the default), bbr or reno
	// Sources lists local IPv4 prefixes. Each connection uses a random source address from them.
	Sources []Prefix `yaml:"sources,omitempty"`
}

// UsesTLS reports whether the trip needs an HTTPS server.
func (t *Trip) UsesTLS() bool { return t.Kind == HTTPS || t.Kind == Bulk }

// Answer is a server that Receive runs for the trips of other nodes. Its Kind is TCP, HTTPS, BGP or
// DNS.
type Answer struct {
	Kind Kind           `yaml:"kind"`
	At   netip.AddrPort `yaml:"at"`
}

// Watch assigns a class to packets without a mark, such as replayed packets and those that the
// lab's kernels exchange. The first matching Watch applies.
type Watch struct {
	Class string `yaml:"class"`
	// Match selects packets in the syntax of `tidegate help match`, for example "dst 192.0.2.1/32".
	Match string `yaml:"match"`
}

// Event is the kind of occurrence that a Sample counts, such as a sent or a lost packet.
type Event string

// These are the events that a Sample can count. A trip's request counts as Sent, and later as
// Answered or Lost. All three use the time at which the request was sent, so in a completed bucket
// Sent equals Answered plus Lost.
const (
	Sent     Event = "sent"
	Received Event = "received"
	Answered Event = "answered"
	Lost     Event = "lost"
)

// Sample is one line of JSON output: the count of one event for one class in a 10 ms bucket, which
// starts at the time in the field At. Empty buckets produce no line. Lines are in time order,
// except that the outcome of a trip's request is written once it is known.
type Sample struct {
	At      time.Time `json:"at"`
	Class   string    `json:"class"`
	Event   Event     `json:"event"`
	Packets uint64    `json:"packets"` // packets, or requests for a trip
	// Bytes is the length of the IP packets, including headers. It is 0 for trips.
	Bytes uint64 `json:"bytes"`
	// Total marks a line of the final summary, which covers one class and event over the whole run.
	// The field At is then the start of the run.
	Total bool `json:"total,omitempty"`
}

// Vectors returns the names of the vectors that a Flow may use, which are all those in
// attack.Vectors.
func Vectors() []attack.Vector {
	var out []attack.Vector
	for _, v := range attack.Vectors() {
		out = append(out, v.Name)
	}
	return out
}

// Prefix is an IP prefix whose text form may also be a single address without a length.
type Prefix struct{ netip.Prefix }

// Ports is a port range, written as 53 or 1024-65535.
type Ports struct{ flowspec.Range }
