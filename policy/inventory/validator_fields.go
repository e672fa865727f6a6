package inventory

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strconv"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// validateAggregate checks a policy's settings for aggregating targets. The zero value is valid.
func (c *documentValidator) validateAggregate(a Aggregate) {
	if a == (Aggregate{}) {
		return
	}
	c.validateRange("aggregate.min_targets", a.MinTargets, 2, MaxTargets)
	if s := a.MinShare; !(s > 0 && s <= 100) { // The negated comparison also rejects NaN.
		c.addViolation("aggregate.min_share", fmt.Sprintf("%v is not a percentage above 0", s), "write a number such as 25")
	}
	c.validateRange("aggregate.widest_ipv4", int(a.WidestIPv4), minOfficialLengths().v4, 32)
	c.validateRange("aggregate.widest_ipv6", int(a.WidestIPv6), minOfficialLengths().v6, 128)
}

// validateApprovalSettings checks the ranges of the safeguards' approval timeouts and thresholds.
func (c *documentValidator) validateApprovalSettings(d *Safeguards) {
	c.validateLifetime("approval_timeout", d.ApproveTimeout())
	c.validateLifetime("break_glass_lifetime", d.UnapprovedLifetime())
	c.validateRange("approval_addresses", d.ApprovalAddresses, 0, math.MaxUint32)
	c.validateRange("approval_withdrawals", d.ApprovalWithdrawals, 0, maxCount)
	c.validateRange("approval_removals", d.UnapprovedRemovals(), 0, maxCount)
}

// validateConsent checks the customer's Mitigation and ManualVectors fields, which limit who may
// start mitigations for it.
func (c *documentValidator) validateConsent(d *Customer) {
	switch d.Mitigation {
	case ConsentAuto, ConsentManual, ConsentNone:
	default:
		c.addViolation("mitigation", fmt.Sprintf("%q is not a valid value", Clip(string(d.Mitigation))),
			"set mitigation to auto, manual or none, or omit the field")
	}
	c.validateVectors("manual_vectors", d.ManualVectors)
	if d.Mitigation != ConsentAuto && len(d.ManualVectors) > 0 {
		c.addViolation("manual_vectors", fmt.Sprintf("with mitigation: %s no attack is mitigated automatically anyway", d.Mitigation),
			"omit manual_vectors, or write mitigation: auto")
	}
}

// validateSafeguardLimits checks the safeguards' per-action limits, budget shares, rule limits,
// start rates and quarantine thresholds.
func (c *documentValidator) validateSafeguardLimits(d *Safeguards) {
	for _, w := range []struct {
		name   string
		widths Widths
		floor  float64
	}{
		{"discard", d.Widest.Discard, d.MinConfidence.Discard},
		{"rate", d.Widest.Rate, d.MinConfidence.Rate},
		{"redirect", d.Widest.Redirect, d.MinConfidence.Redirect},
		{"rtbh", d.Widest.RTBH, d.MinConfidence.RTBH},
		{"mark", d.Widest.Mark, d.MinConfidence.Mark},
	} {
		c.validateActionPrefixLength("widest."+w.name+".ipv4", int(w.widths.IPv4), int(d.WidestIPv4), 32)
		c.validateActionPrefixLength("widest."+w.name+".ipv6", int(w.widths.IPv6), int(d.WidestIPv6), 128)
		if !(w.floor >= 0 && w.floor <= 1) { // The negated comparison also rejects NaN.
			c.addViolation("min_confidence."+w.name, fmt.Sprintf("%v is not between 0 and 1", w.floor), "write a confidence such as 0.8, or omit the field")
		}
	}
	c.validatePercentage("operator_share", d.OperatorShare, "20")
	c.validatePercentage("source_share", d.SourceShare, "50")
	c.validateRange("max_rules", d.MaxRules, 0, maxCount)
	c.validateRange("max_starts_per_minute", d.MaxStartsPerMinute, 0, maxCount)
	c.validateRange("max_starts_per_minute_per_source", d.MaxStartsPerMinutePerSource, 0, maxCount)
	if all, one := d.MaxStartsPerMinute, d.MaxStartsPerMinutePerSource; all > 0 && one > all {
		c.addViolation("max_starts_per_minute_per_source",
			fmt.Sprintf("the limit of %d per source exceeds the total limit of %d (max_starts_per_minute)", one, all),
			fmt.Sprintf("write at most %d, preferably half of that", all))
	}
	c.validateRange("max_rules_per_minute", d.MaxRulesPerMinute, 0, maxCount)
	q := &d.Quarantine
	c.validateRange("quarantine.wrong_targets", q.WrongTargets, 0, maxCount)
	c.validateRange("quarantine.seq_conflicts", q.SeqConflicts, 0, maxCount)
	c.validateRange("quarantine.too_fast_minutes", q.TooFastMinutes, 0, 24*60)
	if q.Duration != 0 {
		c.validateLifetime("quarantine.duration", q.Duration)
	}
}

// validateActionPrefixLength checks the minimum target prefix length that the safeguards set for
// one action. It must be at least the general limit for all actions, and at most the address length
// in the argument longest. Zero means unset and is valid.
func (c *documentValidator) validateActionPrefixLength(field string, bits, generalLimit, longest int) {
	switch {
	case bits == 0:
	case bits > longest:
		c.addViolation(field, fmt.Sprintf("%d is above %d", bits, longest), fmt.Sprintf("write a prefix length from %d to %d", generalLimit, longest))
	case bits < generalLimit:
		c.addViolation(field, fmt.Sprintf("/%d is wider than /%d, the widest target permitted for any action", bits, generalLimit),
			fmt.Sprintf("write %d or more, or omit the field", generalLimit))
	}
}

func (c *documentValidator) validatePercentage(field string, p float64, example string) {
	if !(p >= 0 && p <= 100) { // The negated comparison also rejects NaN.
		c.addViolation(field, strconv.FormatFloat(p, 'g', -1, 64)+" is not a percentage", "write a number from 0 to 100, for example "+example)
	}
}

// validateThreshold checks that the rate threshold v is between 0, which disables it, and
// maxThreshold.
func (c *documentValidator) validateThreshold(field string, v float64, fix string) {
	if !(v >= 0) || v > maxThreshold {
		c.addViolation(field, fmt.Sprintf("%v is not a valid threshold", v), fix)
	}
}

// validateSelfService checks that the customer's self-service permissions are known and have no
// duplicates.
func (c *documentValidator) validateSelfService(d *Customer) {
	for i, w := range d.SelfService {
		field := indexedField("self_service", i)
		switch {
		case w != SelfStart && w != SelfWithdraw:
			c.addViolation(field, fmt.Sprintf("%q is not a valid permission", Clip(string(w))), "write start or withdraw, or remove the entry")
		case slices.Index(d.SelfService, w) < i:
			c.addViolation(field, fmt.Sprintf("%s is listed twice", w), "remove one")
		}
	}
}

// validateSteps checks the policy's single action or its escalation steps. Each step must be more
// severe than the previous one.
func (c *documentValidator) validateSteps(d *Policy) {
	if d.Require == RequireProposal {
		if d.Action != (attack.Action{}) || len(d.Ladder) > 0 || d.CapacityShare != 0 {
			c.addViolation("action", "with require: proposal the signal determines the action and its rate", "leave out action, ladder and capacity_share")
		}
		return
	}
	if len(d.Ladder) == 0 {
		c.validateAction("action", d.Action)
		c.rejectUpstreamAsFirstStep(d, "action")
		return
	}
	c.rejectUpstreamAsFirstStep(d, "ladder[0].action")
	if d.Action != (attack.Action{}) {
		c.addViolation("action", "a policy cannot have both an action and a ladder",
			"make the action the first step of the ladder, or remove the ladder")
	}
	if n := len(d.Ladder); n > MaxSteps {
		c.addViolation("ladder", fmt.Sprintf("there are %d steps, but the maximum is %d", n, MaxSteps), "remove some steps")
		return
	}
	for i, step := range d.Ladder {
		at := indexedField("ladder", i)
		before := len(c.violations)
		c.validateAction(Below(at, "action"), step.Action)
		actionValid := len(c.violations) == before
		if f := step.MinConfidence; !(f >= 0 && f <= 1) {
			// The negated comparison also rejects NaN.
			c.addViolation(Below(at, "min_confidence"), fmt.Sprintf("%v is not between 0 and 1", f), "write a confidence such as 0.8, or omit the field")
		}
		if step.Mode != ModeAuto && step.Mode != ModeApprove {
			c.addViolation(Below(at, "mode"), fmt.Sprintf("%q is not a valid mode for a step", Clip(string(step.Mode))),
				"set mode to auto or approve")
		}
		c.validateStepDelay(d, i)
		if i > 0 && actionValid && !step.Action.MoreSevere(d.Ladder[i-1].Action) {
			c.addViolation(Below(at, "action"),
				fmt.Sprintf("%s is not stronger than %s in the previous step", step.Action, d.Ladder[i-1].Action),
				"put the steps in this order: copy, mark, rate of packets, rate of bytes, discard, redirect to an address, redirect or scrubber, rtbh, upstream; a lower rate after a higher one, "+
					"a class of an upstream before the whole upstream")
		}
	}
}

// rejectUpstreamAsFirstStep reports a policy that would request an upstream blackhole immediately
// and without approval. An automatic request is permitted only while the circuit to the provider is
// saturated.
func (c *documentValidator) rejectUpstreamAsFirstStep(d *Policy, field string) {
	if d.First().Action.RouteKind() == wanted.Upstream && d.Mode != ModeObserve && !d.AsksAtStart() {
		c.addViolation(Below(field, "upstream"), "the first step applies immediately, but an automatic upstream blackhole requires a "+
			"full circuit to the provider", "make it a later escalation step (ladder), or write mode: approve")
	}
}

// validateStepDelay checks the After field of the escalation step with index i. It must be zero for
// the first step and must increase with each later step.
func (c *documentValidator) validateStepDelay(d *Policy, i int) {
	at, step := indexedField("ladder", i), d.Ladder[i]
	switch {
	case i == 0 && step.After != 0:
		c.addViolation(Below(at, "after"), fmt.Sprintf("the first step applies immediately, not after %s", reason.Span(step.After)),
			"remove the field after from the first step")
	case i > 0 && step.After == 0:
		c.addViolation(Below(at, "after"), "the delay of this step is missing",
			"write a duration such as 5m: it is counted from the first step")
	case i > 0 && step.After <= d.Ladder[i-1].After:
		c.addViolation(Below(at, "after"),
			fmt.Sprintf("%s is not later than the %s of the previous step", reason.Span(step.After), reason.Span(d.Ladder[i-1].After)),
			"write a longer time: it is counted from the first step")
	case step.After > LongestLifetime:
		c.addViolation(Below(at, "after"), fmt.Sprintf("%s is longer than any lifetime", reason.Span(step.After)), "write a duration such as 5m")
	}
}

// validateHoldDown checks the policy's Quiet and Relax fields, which control how a mitigation ends
// after its attack.
func (c *documentValidator) validateHoldDown(d *Policy) {
	if d.Quiet < 0 || d.Quiet > LongestLifetime {
		c.addViolation("quiet", fmt.Sprintf("%s is not between 0s and %s", reason.Span(d.Quiet), reason.Span(LongestLifetime)), "write a duration such as 5m, or omit quiet")
	}
	switch d.Relax {
	case RelaxNever:
	case RelaxAuto, RelaxApprove:
		if d.Quiet == 0 || len(d.Ladder) < 2 {
			c.addViolation("relax", "relax requires several escalation steps (ladder) and a hold-down time (quiet)",
				"add ladder and quiet, or omit relax")
		}
	default:
		c.addViolation("relax", fmt.Sprintf("%q is not a valid value", Clip(string(d.Relax))), "set relax to auto, approve or never")
	}
}

// MaxTargets is the maximum number of targets in one signal or operator request.
const MaxTargets = 1024

// validateServices checks the customer's allowed services. Their prefixes must lie inside its
// official prefixes.
func (c *documentValidator) validateServices(d *Customer) {
	if len(d.Services) == 0 {
		return
	}
	c.validateListLength("services", len(d.Services), attack.MaxServices)
	official := space.Fewest(slices.DeleteFunc(slices.Clone(d.Official), func(p netip.Prefix) bool {
		problem, _ := CheckPrefix(p)
		return problem != ""
	}))
	for i := range d.Services {
		v, at := &d.Services[i], indexedField("services", i)
		c.validateListLength(Below(at, "prefixes"), len(v.Prefixes), attack.MaxServicePrefixes)
		for j, p := range v.Prefixes {
			field := indexedField(Below(at, "prefixes"), j)
			if c.validatePrefix(field, p) && !space.Covered([]netip.Prefix{p}, official) {
				c.addViolation(field, fmt.Sprintf("%s is not inside the official prefixes of %s", p, d.ID),
					"write a prefix within them, or leave prefixes out to cover them all")
			}
		}
		c.validatePortRanges(Below(at, "ports"), v.Protocol, v.Ports)
		c.validateText(Below(at, "note"), v.Note)
	}
}

// validatePortRanges checks that list holds valid port ranges, and that it is empty unless the
// protocol is TCP or UDP.
func (c *documentValidator) validatePortRanges(field string, protocol uint8, list []flowspec.Range) {
	c.validateListLength(field, len(list), attack.MaxServicePorts)
	if len(list) > 0 && protocol != attack.ProtoTCP && protocol != attack.ProtoUDP {
		c.addViolation(field, fmt.Sprintf("protocol %d has no ports", protocol), "omit the ports, or write protocol: tcp or udp")
	}
	for i, r := range list {
		if r.Lo > r.Hi || r.Hi > 65535 {
			c.addViolation(indexedField(field, i), attack.RangeText(r)+" is not a range of ports", "write a port from 0 to 65535, or a range such as 8000-8100")
		}
	}
}
