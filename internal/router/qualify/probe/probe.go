// Package probe sends test packets (probes) through a router and determines which of them arrive.
// The Sender runs in front of the router. The Receiver runs behind it, captures the probes, and
// reports them to the Sender over a TCP control connection. Package qualify decides which probes to
// send, and the tidegate router commands create the Sender and the Receiver.
package probe

import (
	"net/netip"
	"time"
)

const (
	// PacketsPerSecond is the maximum rate of a Sender. It is enough to exceed a small rate limit
	// several times over.
	PacketsPerSecond = 500
	// MaxLength is the maximum length of a probe in octets. It fits the MTU of every IPv6 link, and
	// limits the probe traffic to 4 Mbit/s.
	MaxLength = 1000
	// DefaultPort is the default TCP port of a Receiver's control connection.
	DefaultPort = 7409

	// protocolName is sent at the start of the control connection, so that each side can detect a
	// different service or version.
	protocolName = "tidegate-probe/1"
	// controlTimeout is the timeout for the handshake and for each write on the control connection.
	controlTimeout = 5 * time.Second
	// maxHelloSize is the maximum size in bytes of a hello message, which lists a few prefixes.
	maxHelloSize = 4096
)

// hello is the first message in each direction of the control connection, encoded as one line of
// JSON. After it, the receiver sends arrivalMessages.
type hello struct {
	Protocol string `json:"protocol"`
	// Key is set by the sender. Each of its probes contains this value.
	Key uint32 `json:"key,omitempty"`
	// Prefixes is set by the receiver, and lists the destinations for which it captures probes.
	Prefixes []netip.Prefix `json:"prefixes,omitempty"`
}

// arrivalMessage notifies the sender that one probe has arrived. It is sent in binary form, in
// network byte order.
type arrivalMessage struct {
	Fingerprint fingerprint
	DSCP        uint8
}

// Fate records when a probe was sent, and whether it arrived.
type Fate struct {
	Sent    time.Time
	Arrived bool
	DSCP    uint8 // DSCP of the packet that arrived
}
