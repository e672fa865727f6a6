// Package probe sends packets through a router and learns which of them arrived. The Sender stands in front of the router and the
// Receiver behind it; they talk over a TCP connection. Package qualify decides what to send.
package probe

import (
	"net/netip"
	"time"
)

const (
	// PacketsPerSecond is the most that a Sender sends. It is enough to exceed a small rate limit several times over.
	PacketsPerSecond = 500
	// MaxLength is the longest probe. It fits every IPv6 link, and bounds the probes to 4 Mbit/s.
	MaxLength = 1000
	// DefaultPort is where a Receiver listens.
	DefaultPort = 7409

	// protocolName opens the control connection, so that neither side mistakes another service or version for the other.
	protocolName = "tidegate-probe/1"
	// controlTimeout bounds the handshake and each write on the control connection.
	controlTimeout = 5 * time.Second
	// maxHello bounds the first message of either side, which lists a few prefixes.
	maxHello = 4096
)

// hello is the first line in each direction of the control connection, as JSON. Reports follow from the receiver.
type hello struct {
	Protocol string         `json:"protocol"`
	Key      uint32         `json:"key,omitempty"`      // from the sender: each of its probes contains it
	Prefixes []netip.Prefix `json:"prefixes,omitempty"` // from the receiver
}

// report tells the sender of one probe. It is sent in binary, in network byte order.
type report struct {
	Fingerprint fingerprint
	DSCP        uint8
}

// Fate is what became of one probe.
type Fate struct {
	Sent    time.Time
	Arrived bool
	DSCP    uint8 // on arrival
}
