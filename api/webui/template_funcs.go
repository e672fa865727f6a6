package webui

import (
	"fmt"
	"html/template"
	"math"
	"net/netip"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/health"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/report/plot"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// templateFuncs returns the functions that the page templates can call.
func templateFuncs() template.FuncMap {
	return template.FuncMap{
		"clock": formatTimeOfDay,
		"stamp": func(t any) string { return utcTime(t).Format(time.RFC3339) },
		"day":   func(t any) string { return utcTime(t).Format("2006-01-02 15:04") },
		"date":  func(t any) string { return utcTime(t).Format(time.DateOnly) },
		"span":  durationText,
		"until": func(now time.Time, t any) string { return durationText(utcTime(t).Sub(now)) },
		"ago":   func(now time.Time, t any) string { return durationText(now.Sub(utcTime(t))) },
		"bits":  format.Rate,
		"count": formatCount,
		"words": func(s string) string { return strings.NewReplacer("_", " ", "-", " ").Replace(s) },
		"list":  func(l []string) string { return strings.Join(l, ", ") },
		"plot":  plot.Curve.Draw,
		"spark": plot.Curve.Sparkline,
		"strip": func(s addressStrip) template.HTML {
			return s.draw("Solid: addresses that the rules cover. Outlined: addresses that they do not cover")
		},
		"vector": func(v string) string { return attack.Vector(v).Words() },
		"done":   display.CurrentAction, "ending": display.ExpectedEnd, "state": mitigationStateToken, "startFor": startPreviewURL, "blackholeAt": blackholePreviewURL,
		"action": display.Action, "rules": display.Rules, "targets": targetsText, "name": customerName, "yaml": asYAML,
		"figures": sumAttacks, "summaryAt": attackURL, "percent": formatPercent, "plural": format.Plural, "subject": countWithVerb,
		"more":       func(n int, l []string) int { return max(0, len(l)-n) },
		"sub":        func(a, b int) int { return a - b },
		"short":      truncateName,
		"isCustomer": health.IsCustomer,
		"moment":     func(t *time.Time) time.Time { return *t },
		"pending":    func(v *pb.Verdict) bool { return v.GetKind() == pb.VerdictKind_VERDICT_KIND_PENDING },
		"lines":      func(l []string) string { return strings.Join(l, "\n") },
		"due":        relativeDayText, "progress": progressBar, "lettersFor": linkEmailsURL, "linkAt": linkURL, "linkState": linkStateText,
		"free":  func(n *pb.LinkCounts) string { return formatCount(n.GetClean() + n.GetFiltered()) },
		"title": capitalize, "sentence": asSentence, "planned": describeApplyPlan, "asks": approvalSummary, "place": displayPrefix, "first": firstN[string],
		"sampling": display.Sampling, "timeouts": display.Timeouts,
		"utilization": formatUtilization, "bounds": display.ExceptionBounds, "dimension": display.BreakdownHeading, "barWidth": barWidth, "breakdowns": trafficBreakdownsOf,
		"status": statusBadge, "shownStatus": incident.ShownStatus, "explain": statusSentence, "decision": verdictSentence, "proposed": preparedActionText, "cost": preparedEffectText, "gets": display.DeliveredShare,
		"healthBadge": healthBadge, "findingBadge": findingBadge, "partAt": partURL, "circuitLoad": health.CircuitLoad, "marked": incident.DescribeMark,
		"auditAction": auditActionText, "subjectAt": auditSubjectURL, "subjectTargets": auditTargetsText,
		"proposalOutcome": display.ProposalOutcome,
		"confidence":      display.Confidence, "contradicted": incident.DescribeContradiction, "recordAt": recordedAttackURL, "firstTarget": firstTargetText,
		"reason": display.AuditReason, "happened": display.EventTitle, "packets": format.Packets,
	}
}

// utcTime converts a time.Time or a protobuf timestamp to a time in UTC. It panics for other types.
func utcTime(t any) time.Time {
	switch t := t.(type) {
	case time.Time:
		return t.UTC()
	case *timestamppb.Timestamp:
		return t.AsTime()
	default:
		// This is a bug in a template, which the page's test detects.
		panic(fmt.Sprintf("%T is not a time.Time or a protobuf timestamp", t))
	}
}

// formatTimeOfDay formats t as a time of day. It includes the date if t is more than 12 hours from now.
func formatTimeOfDay(t any) string {
	if time.Since(utcTime(t)).Abs() > 12*time.Hour {
		return utcTime(t).Format("2006-01-02 15:04")
	}
	return utcTime(t).Format(time.TimeOnly)
}

// targetsText lists the first three prefixes, followed by the number of the remaining ones.
func targetsText(all []string) string {
	const shown = 3
	var out []string
	for _, p := range firstN(shown, all) {
		out = append(out, displayPrefix(p))
	}
	if len(all) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(out, ", "), len(all)-shown)
	}
	return strings.Join(out, ", ")
}

// firstTargetText returns the first target of an attack, followed by the number of its other
// targets.
func firstTargetText(a *pb.Attack) string {
	text := targetsText(firstN(1, a.GetTargets()))
	if others := max(int(a.GetTargetCount()), len(a.GetTargets())) - 1; others > 0 {
		text += " +" + formatCount(others)
	}
	return text
}

// durationText formats a duration with at most two units, such as "2 min 42 s".
func durationText(d time.Duration) string {
	d = max(0, d).Round(time.Second)
	h := int(d / time.Hour)
	m := int(d/time.Minute) % 60
	s := int(d/time.Second) % 60
	switch {
	case h >= 48:
		return fmt.Sprintf("%d days", h/24)
	case h > 0 && m > 0:
		return fmt.Sprintf("%d h %d min", h, m)
	case h > 0:
		return fmt.Sprintf("%d h", h)
	case m >= 10 || m > 0 && s == 0:
		return fmt.Sprintf("%d min", m)
	case m > 0:
		return fmt.Sprintf("%d min %d s", m, s)
	default:
		return fmt.Sprintf("%d s", s)
	}
}

// formatCount formats a whole number with thousands separators, such as "2,400".
func formatCount(n any) string {
	v := reflect.ValueOf(n).Convert(reflect.TypeFor[float64]())
	return humanize.Commaf(math.Round(v.Float()))
}

func capitalize(s string) string { return display.Capitalize(s) }

func asSentence(s string) string { return display.Sentence(s) }

// approvalSummary describes an approval request briefly enough for a button, such as "discard for
// 203.0.113.10 and more".
func approvalSummary(a *pb.Approval) string {
	switch targets := a.GetTargets(); {
	case len(targets) == 1:
		return display.Action(a.GetAction()) + " for " + displayPrefix(targets[0])
	case len(targets) > 1:
		return display.Action(a.GetAction()) + " for " + displayPrefix(targets[0]) + " and more"
	case slices.Contains([]string{"step", "relax", "extend"}, a.GetKind()):
		return a.GetId() + ": " + a.GetWhat()
	default:
		return a.GetWhat()
	}
}

// displayPrefix formats a prefix for display. A host prefix is shown as a plain address.
func displayPrefix(prefix string) string {
	if p, err := netip.ParsePrefix(prefix); err == nil && p.IsSingleIP() {
		return p.Addr().String()
	}
	return prefix
}

// maxNameLength is the maximum length of a name within other text, in characters.
const maxNameLength = 60

// truncateName shortens a name to maxNameLength, so that it does not push other content off a
// phone's screen. The customer's own page also shows the full name.
func truncateName(name string) string {
	if r := []rune(name); len(r) > maxNameLength {
		return strings.TrimSpace(string(r[:maxNameLength-1])) + "…"
	}
	return name
}

// firstN returns the first n elements of l, or all of them if there are fewer.
func firstN[T any](n int, l []T) []T { return l[:min(n, len(l))] }

// startPreviewURL returns the URL of the page that previews a mitigation for an attack. The result
// is a template.URL, because a template would escape the query of a plain string again.
func startPreviewURL(a *pb.Attack) template.URL {
	q := url.Values{"target": {strings.Join(a.GetTargets(), " ")}, "reason": {a.GetSource() + " reports " + attack.Vector(a.GetVector()).Words()}}
	if n := int(a.GetTargetCount()); n > len(a.GetTargets()) {
		q.Set("of", strconv.Itoa(n))
	}
	if a.GetSource() == "" { // The API hides detector names from customers.
		q.Set("reason", attack.Vector(a.GetVector()).Words())
	}
	if info, ok := attack.InfoOf(attack.Vector(a.GetVector())); ok && !info.NeedsProtocol {
		// Preselect the vector, unless it also needs a protocol to form a match.
		q.Set("vector", a.GetVector())
		if a.GetWhyCode() != string(reason.NoPolicy) {
			q.Set("do", "policy")
		}
	}
	return template.URL("/start?" + q.Encode())
}

// blackholePreviewURL returns the URL of the preview of a blackhole for targets at provider u.
func blackholePreviewURL(targets []string, u *pb.UpstreamStatus) template.URL {
	q := url.Values{"target": {strings.Join(targets, " ")}, "do": {"upstream"}, "upstream": {u.GetName()}}
	if u.GetFull() {
		q.Set("reason", "the circuit to "+u.GetName()+" is full")
	}
	return template.URL("/start?" + q.Encode())
}

// describeApplyPlan describes a planned change of documents: its first 50 differences, followed by the
// plan's warnings.
func describeApplyPlan(p *pb.Plan) []string {
	var out []string
	for _, d := range firstN(50, p.GetDifferences()) {
		out = append(out, fmt.Sprintf("%s/%s %s: %s → %s", d.GetDocument().GetKind(), d.GetDocument().GetName(), d.GetField(), d.GetWas(), d.GetNow()))
	}
	if n := len(p.GetDifferences()) - len(out); n > 0 {
		out = append(out, format.Plural(n, "more difference")+": see tidegate approval show")
	}
	return append(append(out, p.GetGivesUp()...), p.GetCautions()...)
}
