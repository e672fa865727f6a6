// Package traffic makes and measures packets for drills: attacks in the words of the product's own table of vectors,
// wanted traffic that asks and is answered, and counters that say per class what came through, in buckets of 10 ms. It
// knows nothing of clusters, routers or topologies: it runs on one node, in the network of its process, and says what
// happened there in lines of JSON (Sample). `tidegate lab traffic` is its command line.
//
// Every packet of a flow says to which class it belongs, in its payload or, where there is none, in its TCP numbers, so
// that what arrives can be told apart whoever sent it. Sending and counting need root and Linux, and are bounded in
// rate and time: this is an instrument for labs.
package traffic

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
)

// The bounds of what one process sends.
const (
	// MaxPacketsPerSecond holds for all flows that are active at the same time together.
	MaxPacketsPerSecond = 20_000
	// MaxDuration is the latest end of a flow, counted from the begin of the Spec.
	MaxDuration = 30 * time.Minute
	// MaxTransfer is the most bytes that a trip uploads or downloads in one request, and in one second.
	MaxTransfer = 12_500_000
	// Bucket is the time that a Sample speaks of.
	Bucket = 10 * time.Millisecond
)

// HTTPSPort is the default port of HTTPS and Bulk trips.
const HTTPSPort = 443

// Other is the class of packets that bear no mark and that no Watch names.
const Other = "other"

// Spec is what one node does: Send sends its Flows and makes its Trips, Receive counts and answers. One file may serve
// both ends. Times count from the moment at which Send or Receive begins.
type Spec struct {
	// Duration ends Receive. Send ends with the last flow or trip. Zero: until the context ends.
	Duration time.Duration `yaml:"duration,omitempty"`
	// Interfaces are those at which Receive counts what comes in; none: all but the loopback.
	Interfaces []string `yaml:"interfaces,omitempty"`
	// Totals: only the closing summary is written.
	Totals bool `yaml:"totals,omitempty"`
	// Classes are those that Receive looks for besides the ones of Flows, if the flows stand in another file.
	Classes []string `yaml:"classes,omitempty"`
	Flows   []Flow   `yaml:"flows,omitempty"`
	Trips   []Trip   `yaml:"trips,omitempty"`
	Answers []Answer `yaml:"answers,omitempty"`
	Watches []Watch  `yaml:"watches,omitempty"`
}

// Flow is a stream of packets that nobody answers: an attack, or wanted traffic that looks like one.
type Flow struct {
	// Class is the word under which packets are counted: attack, legitimate, link, office. A word of your choice.
	Class string `yaml:"class"`
	// Vector is what they look like; see Vectors.
	Vector attack.Vector `yaml:"vector"`
	// Destinations are taken in turn, address by address: a prefix is a carpet.
	Destinations []Prefix `yaml:"destinations"`
	// Sources are drawn at random, which is to say spoofed; none: 198.18.0.0/15 and 2001:2::/48, the space of benchmarks
	// (RFC 2544, RFC 5180).
	Sources []Prefix `yaml:"sources,omitempty"`
	// Protocol is for vectors that name none (carpet_bombing, fragment_flood, unknown); 0: UDP.
	Protocol uint8 `yaml:"protocol,omitempty"`
	// SourcePorts and DestinationPorts are drawn at random; none: those of the vector, else any.
	SourcePorts      []Ports `yaml:"source_ports,omitempty"`
	DestinationPorts []Ports `yaml:"destination_ports,omitempty"`
	// Size is the length of a whole IP packet in octets; 0: what is usual for the vector. What is longer than 1,500 octets
	// is sent in fragments.
	Size int `yaml:"size,omitempty"`
	// PPS is how many packets leave each second; fragments are packets.
	PPS int `yaml:"pps"`
	// Start and Duration bound it in time.
	Start    time.Duration `yaml:"start,omitempty"`
	Duration time.Duration `yaml:"duration"`
	// Pulse, if it is set, lets the flow pause.
	Pulse *Pulse `yaml:"pulse,omitempty"`
}

// Pulse is the rhythm of an attack that comes and goes. It begins with On.
type Pulse struct {
	On  time.Duration `yaml:"on"`
	Off time.Duration `yaml:"off"`
}

// Kind is what a Trip does.
type Kind string

// The kinds of trips.
const (
	// TCP opens a connection, sends a request, reads the answer and closes, each time anew.
	TCP Kind = "tcp"
	// HTTPS makes each request on a new TLS connection, whose ClientHello takes two segments.
	HTTPS Kind = "https"
	// Bulk makes HTTPS requests one after the other on a single connection. It is opened again when a request times out.
	Bulk Kind = "bulk"
	// BGP keeps one connection open as a BGP session does, and sends a KEEPALIVE (RFC 4271 section 4.4) that is answered by
	// another one. It is opened again when it breaks.
	BGP Kind = "bgp"
	// DNS asks for an address over UDP, and wants an answer to this question.
	DNS Kind = "dns"
	// Ping sends an ICMP echo request.
	Ping Kind = "ping"
	// PMTUD sends a UDP packet of Size octets that may not be fragmented, over a path with a smaller MTU, and wants the ICMP
	// message that says so (RFC 1191, RFC 8201): discovery of the path MTU works if it comes back. In a lab a route makes a
	// path narrow (ip route add … mtu 1400): a veth with a smaller MTU would also lose the long packets that come to it.
	PMTUD Kind = "pmtud"
	// Traceroute sends a UDP packet that lives for Hops hops, and wants the ICMP message of the router at which it ends, or
	// that of its destination. Toward a link address, or through it, it is what operators do to a link.
	Traceroute Kind = "traceroute"
)

// Trip is wanted traffic that asks and wants an answer, again and again. It is made by the kernel's own sockets, so that
// addresses, NAT and firewalls act on it as on that of any program.
type Trip struct {
	Class string     `yaml:"class"`
	Kind  Kind       `yaml:"kind"`
	From  netip.Addr `yaml:"from"` // an address of this node; none: the kernel's choice
	To    netip.Addr `yaml:"to"`
	Port  uint16     `yaml:"port,omitempty"` // 0: 80 for TCP, 179 for BGP, 53 for DNS, 33434 else
	Size  int        `yaml:"size,omitempty"` // of a whole PMTUD packet; 0: 1,500 octets
	Hops  int        `yaml:"hops,omitempty"` // of Traceroute
	// Every is the time from one question to the next, at least 10 ms; 0: 100 ms, of Traceroute 1 s, since routers answer no
	// faster than that (Linux: net.ipv4.icmp_ratelimit).
	Every time.Duration `yaml:"every,omitempty"`
	// Patience is how long an answer may take before it is lost; 0: 1 s.
	Patience time.Duration `yaml:"patience,omitempty"`
	Start    time.Duration `yaml:"start,omitempty"`
	Duration time.Duration `yaml:"duration"`

	// Only of HTTPS and Bulk:
	Upload     int      `yaml:"upload,omitempty"`     // bytes of each request
	Download   int      `yaml:"download,omitempty"`   // bytes of each response
	Congestion string   `yaml:"congestion,omitempty"` // cubic (the default), bbr or reno
	Sources    []Prefix `yaml:"sources,omitempty"`    // local IPv4 prefixes; each connection comes from a random address of them
}

// UsesTLS reports whether the trip needs an HTTPS server.
func (t *Trip) UsesTLS() bool { return t.Kind == HTTPS || t.Kind == Bulk }

// Answer is a service that Receive offers to trips of other nodes: TCP, HTTPS, BGP or DNS.
type Answer struct {
	Kind Kind           `yaml:"kind"`
	At   netip.AddrPort `yaml:"at"`
}

// Watch gives a class to packets without a mark: replayed ones, and what the kernels of the lab say to each other. The
// first that matches decides.
type Watch struct {
	Class string `yaml:"class"`
	// Match is one in the words of `tidegate help match`, e.g. "dst 192.0.2.1/32".
	Match string `yaml:"match"`
}

// Event is what a Sample counts.
type Event string

// The events. A trip is sent, and later answered or lost; all three bear the time at which it was sent, so that in each
// bucket, once it is complete, sent is answered plus lost.
const (
	Sent     Event = "sent"
	Received Event = "received"
	Answered Event = "answered"
	Lost     Event = "lost"
)

// Sample is a line of JSON: what happened to a class in the 10 ms from At on. Buckets without an event have no line.
// Lines are in the order of time but for answers, which come when it is known what became of the question.
type Sample struct {
	At      time.Time `json:"at"`
	Class   string    `json:"class"`
	Event   Event     `json:"event"`
	Packets uint64    `json:"packets"` // of trips: questions
	Bytes   uint64    `json:"bytes"`   // of IP packets, headers included; of trips 0
	// Total marks the closing summary: one line for each class and event, over the whole run, from At on.
	Total bool `json:"total,omitempty"`
}

// Vectors returns the vectors that flows may have: all that the product knows.
func Vectors() []attack.Vector {
	var out []attack.Vector
	for _, v := range attack.Vectors() {
		out = append(out, v.Name)
	}
	return out
}

// Prefix is a prefix, or an address, which may be written without a length.
type Prefix struct{ netip.Prefix }

// Ports is a range of ports: 53, or 1024-65535.
type Ports struct{ flowspec.Range }
