package fastnetmon

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// advancedPayload holds the fields that this package uses from the JSON that FastNetMon Advanced
// writes to the script's standard input.
type advancedPayload struct {
	IP string `json:"ip"`
	// Action is ban, unban or attack_status. It is partial_block or partial_unblock if FastNetMon
	// has created FlowSpec rules.
	Action  string `json:"action"`
	Scope   string `json:"alert_scope"`
	Details struct {
		ID        string `json:"attack_uuid"`
		Type      string `json:"attack_type"`
		Protocol  string `json:"attack_protocol"`
		Direction string `json:"attack_direction"`
		// Threshold is the direction of the exceeded threshold. Newer versions of FastNetMon send
		// it instead of the field Direction.
		Threshold string  `json:"attack_detection_threshold_direction"`
		Power     float64 `json:"initial_attack_power"`
		Bytes     float64 `json:"total_incoming_traffic"` // bytes per second
		Total     float64 `json:"total_incoming_pps"`
		Flows     float64 `json:"total_incoming_flows"`
		TCP       float64 `json:"incoming_tcp_pps"`
		SYN       float64 `json:"incoming_syn_tcp_pps"`
		UDP       float64 `json:"incoming_udp_pps"`
		ICMP      float64 `json:"incoming_icmp_pps"`
		Fragments float64 `json:"incoming_ip_fragmented_pps"`
	} `json:"attack_details"`
	// Packets holds packet dump lines in the same format as in a text report.
	Packets []string          `json:"packet_dump"`
	Rules   []json.RawMessage `json:"flow_spec_rules"`
}

// isAdvancedPayload reports whether text looks like a JSON object, as FastNetMon Advanced sends it.
func isAdvancedPayload(text []byte) bool { return bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) }

// parseAdvancedPayload parses the JSON of FastNetMon Advanced. It ignores values that have an
// unexpected type.
func parseAdvancedPayload(text []byte) (Call, AttackDetails, error) {
	var d advancedPayload
	if err := json.Unmarshal(text, &d); err != nil {
		if _, wrongType := errors.AsType[*json.UnmarshalTypeError](err); !wrongType {
			return Call{}, AttackDetails{}, fmt.Errorf("cannot read standard input as JSON: %w", err)
		}
	}
	if d.Scope != "" && d.Scope != "host" {
		return Call{}, AttackDetails{}, fmt.Errorf("cannot report an attack with alert_scope %q: it has no victim address; "+
			"configure FastNetMon to run the script for hosts", truncateWord(d.Scope))
	}
	a := d.Details
	c, err := newCall(d.IP, d.Action)
	if err != nil {
		return Call{}, AttackDetails{}, err
	}
	c.Outgoing = a.Direction == outgoing || a.Direction == "" && a.Threshold == outgoing
	c.PPS = a.Power
	r := AttackDetails{
		Type: truncateWord(a.Type), Protocol: truncateWord(a.Protocol), Total: a.Total, TCP: a.TCP, SYN: a.SYN, UDP: a.UDP, ICMP: a.ICMP, Fragments: a.Fragments,
		Megabits: a.Bytes * 8 / 1e6, Flows: a.Flows,
	}
	for _, n := range []*float64{&c.PPS, &r.Total, &r.TCP, &r.SYN, &r.UDP, &r.ICMP, &r.Fragments, &r.Megabits, &r.Flows} {
		if !isPlausibleRate(*n) {
			*n = 0
		}
	}
	for _, line := range d.Packets[:min(len(d.Packets), maxSamples)] {
		if s, ok := parsePacket(line); ok && s.to == c.Victim {
			r.Samples = append(r.Samples, s.Sample)
		}
	}
	for i, raw := range d.Rules {
		if i == maxRules {
			r.Skipped = append(r.Skipped, fmt.Sprintf("only the first %d flow_spec_rules are used", maxRules))
			break
		}
		if m, err := parseRule(raw, c.Victim); err != nil {
			r.Skipped = append(r.Skipped, fmt.Sprintf("flow_spec_rules[%d] is skipped: %v", i, err))
		} else {
			r.Rules = append(r.Rules, m)
		}
	}
	partial := strings.HasPrefix(d.Action, "partial_")
	r.Status = c.Action == Details && !partial
	if partial || r.Status && len(r.Rules) > 0 {
		r.Block = cmp.Or(truncateWord(a.ID), "partial")
	}
	return c, r, nil
}

// newCall parses the victim's address and the action. It maps the additional actions of FastNetMon
// Advanced to the constants Details and Unban.
func newCall(victim, action string) (Call, error) {
	a, err := netip.ParseAddr(victim)
	if err != nil || a.Zone() != "" || a.IsUnspecified() {
		return Call{}, fmt.Errorf("cannot read victim %q: not a valid host address", victim)
	}
	c := Call{Victim: a.Unmap(), Action: Action(action)}
	switch action {
	case "attack_status", "partial_block": // Both can be sent several times for one attack.
		c.Action = Details
	case "partial_unblock":
		c.Action = Unban
	}
	if !slices.Contains([]Action{Ban, Details, Unban}, c.Action) {
		return Call{}, fmt.Errorf("cannot read action %q: want ban, attack_details or unban", action)
	}
	return c, nil
}
