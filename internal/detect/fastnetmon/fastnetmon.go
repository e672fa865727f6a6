// Package fastnetmon converts FastNetMon's invocations of its notify_script into attack signals.
// The command `tidegate signal fastnetmon` calls it, and handles the flags and the output.
//
// Parse reads the arguments and standard input into a Call and AttackDetails. A Notifier chooses
// the attack vectors and sends the signals. A Store records each victim's current attacks on disk,
// so that an end signal uses the same attack ID as its start signal.
//
// FastNetMon Community passes four arguments and a text report. Up to version 1.2.5 it calls the
// script when a victim is banned, again for IPv4 when it has collected packets (attack_details),
// and when the ban ends. From 1.2.6 on, the ban call itself includes the packets, also for IPv6.
// FastNetMon Advanced passes JSON.
package fastnetmon

import (
	"fmt"
	"net/netip"
	"strconv"

	"github.com/tidegate/tidegate/internal/config/strict"
)

// outgoing is FastNetMon's direction for traffic that the victim sends. The remaining directions
// are "incoming", "internal", "unknown" and "other", which marks a manual ban.
const outgoing = "outgoing"

// Action is the event for which FastNetMon calls the script.
type Action string

// These are the actions of FastNetMon Community.
const (
	Ban     Action = "ban"            // start of an attack
	Details Action = "attack_details" // more details about the attack
	Unban   Action = "unban"          // end of an attack; stdin is empty
)

// Call holds the four arguments of the notify script, or their equivalents from the JSON.
type Call struct {
	Victim netip.Addr
	// Outgoing is true if the victim sends more traffic than it receives.
	Outgoing bool
	PPS      float64 // packets per second when the ban began
	Action   Action
}

// Parse parses one invocation of the notify script. The argument args holds the script's arguments,
// and text holds its standard input. Parse accepts three forms:
//   - the arguments VICTIM DIRECTION PPS ban|attack_details|unban, with a text report;
//   - the JSON of FastNetMon Advanced, in which case the arguments are ignored;
//   - the arguments ban|unban VICTIM of FastNetMon Advanced, without usable JSON.
func Parse(args []string, text []byte) (Call, AttackDetails, error) {
	text = strict.DecodeUnicode(text)
	if isAdvancedPayload(text) {
		c, r, err := parseAdvancedPayload(text)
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
		if pps, err := strconv.ParseFloat(args[2], 64); err == nil && isPlausibleRate(pps) {
			c.PPS = pps
		}
		return c, ParseReport(text, c.Victim), err
	default:
		return Call{}, AttackDetails{}, fmt.Errorf("got %d arguments: "+
			"want VICTIM incoming|outgoing PPS ban|attack_details|unban, or JSON on standard input", len(args))
	}
}
