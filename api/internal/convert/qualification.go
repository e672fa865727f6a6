package convert

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxTestRuleText is the maximum length in bytes of a test rule. It is several times the length of
// the longest rule that a qualification announces.
const maxTestRuleText = 1024

// TestRulesRequest converts a request to set the test rules of a router qualification.
func TestRulesRequest(v *Violations, in *pb.SetTestRulesRequest) *decide.TestRulesRequest {
	return &decide.TestRulesRequest{Router: in.GetRouter(), Run: in.GetRun(), Start: in.GetStart(), Rules: v.parseTestRules("rules", in.GetRules())}
}

// FinishQualificationRequest converts a request with the results of a router qualification.
func FinishQualificationRequest(v *Violations, in *pb.FinishQualificationRequest) *decide.FinishQualificationRequest {
	out := &decide.FinishQualificationRequest{Router: in.GetRouter(), Run: in.GetRun(), InstallTime: v.durationOrZero("install_time", in.GetInstallTime())}
	if v.rejectIfTooMany("checks", len(in.GetChecks()), decide.MaxCheckedRules) {
		return out
	}
	for i, c := range in.GetChecks() {
		result := record.CheckResult{
			Name:    c.GetName(),
			Rules:   v.parseTestRules(indexedField("checks", i)+".rules", c.GetRules()),
			Outcome: record.CheckOutcome(c.GetOutcome()),
			Detail:  c.GetDetail(),
			Caveat:  c.GetCaveat(),
			TooLong: c.GetTooLong(),
		}
		if len(result.Rules) > 0 {
			result.Family = result.Rules[0].Match.Family
		}
		out.Checks = append(out.Checks, result)
	}
	return out
}

func (v *Violations) parseTestRules(field string, texts []string) (rules []flowspec.Rule) {
	if v.rejectIfTooMany(field, len(texts), decide.MaxTestRules) {
		return nil
	}
	for i, text := range texts {
		if v.RejectIfTooLong(indexedField(field, i), text, maxTestRuleText) {
			continue
		}
		rule, err := flowspec.ParseRule(text)
		if err != nil {
			v.Add(indexedField(field, i), err.Error(), "")
			continue
		}
		rules = append(rules, rule)
	}
	return rules
}

// Qualifications returns the qualification of each of the network's routers with a FlowSpec
// session.
func Qualifications(st *policy.State, now time.Time) (out []*pb.Qualification) {
	for r := range st.Routers() {
		if r.Hears(wanted.FlowSpec, nil, flowspec.IPv4) || r.Hears(wanted.FlowSpec, nil, flowspec.IPv6) {
			out = append(out, QualificationProto(st, r, now))
		}
	}
	return out
}

// QualificationProto returns a router's qualification status, including when it was last qualified
// and whether a run is in progress.
func QualificationProto(st *policy.State, r *inventory.Router, now time.Time) *pb.Qualification {
	status := st.QualificationStatus(r)
	out := &pb.Qualification{
		Router:      r.Name,
		Profile:     r.Profile,
		State:       string(status.State),
		Differences: uint32(status.Differences),
		Unmeasured:  uint32(status.Unmeasured),
		Caveats:     uint32(status.Caveats),
		Reflector:   r.Clients > 0,
	}
	if last := status.Last; last != nil {
		out.Measured = timestamppb.New(last.At)
		out.By = string(last.By)
		if last.InstallTime > 0 {
			out.InstallTime = DurationProto(last.InstallTime)
		}
	}
	if run, ok := st.QualificationRun(now); ok && run.Router == r.Name {
		out.RunningBy = string(run.By)
	}
	return out
}

// QualificationChecks returns the results of a router's last qualification.
func QualificationChecks(st *policy.State, r *inventory.Router) (out []*pb.QualificationCheck) {
	last := st.QualificationStatus(r).Last
	if last == nil {
		return nil
	}
	for _, c := range last.Checks {
		check := &pb.QualificationCheck{
			Name:      c.Name,
			Family:    FamilyName(c.Family),
			Outcome:   string(c.Outcome),
			Detail:    c.Detail,
			Caveat:    c.Caveat,
			TooLong:   c.TooLong,
			Permitted: st.PermitsCheck(r, &c),
		}
		for _, rule := range c.Rules {
			check.Rules = append(check.Rules, rule.String())
		}
		out = append(out, check)
	}
	return out
}
