// Package fastnetmon turns the calls that FastNetMon makes of its notify_script into signals. It owns the reading of the
// arguments and of standard input, the choice of a vector, and the memory, on disk, of which attack each victim is under, so
// that the end names the attack that the start named. It knows no flags and prints nothing: `tidegate signal fastnetmon`
// does.
//
// FastNetMon Community gives four arguments and a text. Until 1.2.5 it calls when a victim is banned, once more for IPv4 when
// packets have been collected (attack_details), and when the ban is over. From 1.2.6 on the ban itself carries the packets,
// for IPv6 too. FastNetMon Advanced gives JSON.
package fastnetmon

import (
	"bytes"
	"fmt"
	"net/netip"
	"strconv"
)

// outgoing is the direction of what a victim sends. The others are incoming, internal, unknown, and other: a ban by hand.
const outgoing = "outgoing"

// Action is why FastNetMon calls.
type Action string

// The actions.
const (
	Ban     Action = "ban"            // an attack begins
	Details Action = "attack_details" // more is known of it
	Unban   Action = "unban"          // it is over; nothing comes on standard input
)

// Call is the four arguments.
type Call struct {
	Victim   netip.Addr
	Outgoing bool    // the victim sends more than it gets
	PPS      float64 // packets per second when the ban began
	Action   Action
}

// Parse reads a call: the arguments VICTIM DIRECTION PPS ban|attack_details|unban with a text on standard input, or JSON there;
// then the arguments say nothing more. Without the JSON the arguments ban|unban VICTIM of FastNetMon Advanced are enough.
func Parse(args []string, text []byte) (Call, AttackDetails, error) {
	text = bytes.TrimPrefix(text, []byte("\ufeff"))
	if isDocument(text) {
		c, r, err := parseDocument(text)
		if err == nil || len(args) == 0 {
			return c, r, err
		}
	}
	switch len(args) {
	case 2:
		c, err := newCall(args[1], args[0])
		return c, AttackDetails{}, err
	case 4:
		c, err := newCall(args[0], args[3])
		c.Outgoing = args[1] == outgoing
		if pps, err := strconv.ParseFloat(args[2], 64); err == nil && isRate(pps) {
			c.PPS = pps
		}
		return c, ParseReport(text, c.Victim), err
	default:
		return Call{}, AttackDetails{}, fmt.Errorf("cannot read %d arguments: want VICTIM incoming|outgoing PPS ban|attack_details|unban, or JSON on standard input", len(args))
	}
}
