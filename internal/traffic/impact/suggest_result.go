package impact

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// SignalSignatures converts the signatures to the form that an attack signal carries.
func (r *Suggestion) SignalSignatures() (out []attack.Signature) {
	for _, s := range r.Signatures {
		out = append(out, attack.Signature{
			Match: s.Match, AttackShare: s.Share, LegitimateShare: s.ServiceShare, Measured: true, LegitimateBitsPerSecond: s.Legitimate.Bits,
		})
	}
	return out
}

// Proto converts the suggestion to its API message, including the commands that start its rules.
func (r *Suggestion) Proto(targets []netip.Prefix) *pb.Suggestion {
	out := &pb.Suggestion{
		Verdict: string(r.Verdict), Explanation: r.Explanation, Notes: r.Notes, From: timestamppb.New(r.From), To: timestamppb.New(r.To),
		ExcessBitsPerSecond: r.Excess.Bits, BaselineBitsPerSecond: r.Baseline.Bits,
	}
	if !r.BaselineFrom.IsZero() {
		out.BaselineFrom = timestamppb.New(r.BaselineFrom)
		out.BaselineTo = timestamppb.New(r.BaselineTo)
	}
	var texts []string
	for _, t := range targets {
		texts = append(texts, t.String())
	}
	if len(r.limited) > 0 {
		out.Notes = append(slices.Clone(r.Notes),
			"the rules do not match the usual traffic, but the new senders may be legitimate: a rate limit is safer")
	}
	for _, s := range slices.Concat(r.Signatures, r.limited) {
		matches, reason := attack.Signature{Match: s.Match}.Matches()
		if reason.Code != "" {
			out.Notes = append(out.Notes, reason.Text)
			continue
		}
		rule := &pb.SuggestedRule{
			AttackShare: s.Share, AttackBitsPerSecond: s.Attack.Bits, LegitimateShare: s.ServiceShare, LegitimateBitsPerSecond: s.Legitimate.Bits,
		}
		for _, m := range matches {
			rule.Matches = append(rule.Matches, m.String())
			out.Commands = append(out.Commands, startCommand(texts, m, 0))
		}
		out.Rules = append(out.Rules, rule)
	}
	if r.Doubtful {
		out.Verdict = string(signature.Doubtful)
	}
	proposals := r.Proposals
	if r.Rest != nil {
		proposals = r.Rest.Proposals
	}
	for _, p := range proposals {
		option := &pb.SuggestedOption{LimitBitsPerSecond: p.Limit, DeliveredWith: p.With, DeliveredWithout: p.Without, LegitimateShare: p.ServiceShare}
		for _, m := range p.Matches {
			option.Matches = append(option.Matches, m.String())
			option.Commands = append(option.Commands, startCommand(texts, m, p.Limit/float64(len(p.Matches))))
		}
		out.Options = append(out.Options, option)
	}
	return out
}

// startCommand returns the command line that starts a mitigation for m. The limit is in bits per
// second, and 0 means discard.
func startCommand(targets []string, m flowspec.Match, limit float64) string {
	action := "--discard"
	if limit > 0 {
		action = "--rate " + format.Rate(limit)
	}
	// Use single quotes, because an interactive shell would expand the ! in TCP flags.
	return fmt.Sprintf("tidegate mitigation start --target %s --match '%s' %s --reason 'suggested signature'", strings.Join(targets, ","), m, action)
}
