package desk

import (
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxCause is how many characters fit on one line of an alarm, after "Not mitigated: ".
const maxCause = 64

var (
	// clauseEnd ends the first clause of a verdict. Details, the detector's words in brackets, and advice follow.
	clauseEnd = regexp.MustCompile(`; |\. | \[`)
	// commandLine finds a flag or a command.
	commandLine = regexp.MustCompile(`(^|[ (])--[a-z]|tidegate [a-z]`)
)

// cause says in one line why an attack reaches its customer. The attack's page has the whole verdict.
func cause(a *pb.Attack) string {
	const not = "Not mitigated: "
	switch {
	case a.GetLink() != "":
		return not + "a rule on a link could disconnect the customer."
	case unverified(a):
		return sentence(a.GetWhy())
	case a.GetMitigation() != "":
		return sentence(clause(a))
	case a.GetWhyCode() == string(incident.HarmedCode):
		return sentence(a.GetWhy())
	case a.GetDoubtful() && len(a.GetTransits()) > 0:
		return not + "it may be legitimate, but it fills a transit circuit."
	case a.GetDoubtful() && a.GetHit():
		return not + "it may be legitimate, but the customer is harmed."
	case a.GetDoubtful() && a.GetNeedsPerson():
		return not + "it is doubtful, and the detector asks for a review."
	case a.GetDoubtful():
		return "Doubtful: it may be legitimate."
	case a.GetObserveMode():
		return not + "detection is in observe mode."
	case a.GetWhyCode() == string(reason.NoSafeRule):
		return not + "no rule separates it from legitimate traffic."
	case a.GetWhy() == "":
		return "Not mitigated."
	default:
		return not + clause(a) + "."
	}
}

// clause is the first clause of an attack's verdict. If that is too long or names a command, it is the meaning of the verdict's code.
func clause(a *pb.Attack) string {
	text := clauseEnd.Split(a.GetWhy(), 2)[0]
	if fitsAlarm(text) {
		return text
	}
	codes := reason.All()
	if i := slices.IndexFunc(codes, func(info reason.Info) bool { return string(info.Code) == a.GetWhyCode() }); i >= 0 && a.GetMitigation() == "" {
		text = codes[i].Meaning
	}
	if fitsAlarm(text) {
		return text
	}
	text, _, _ = strings.Cut(text, ": ")
	if command := commandLine.FindStringIndex(text); command != nil {
		text = text[:command[0]]
	}
	return short(text)
}

func fitsAlarm(text string) bool {
	return utf8.RuneCountInString(text) <= maxCause && !commandLine.MatchString(text)
}

// verdict is the whole verdict on an attack, without the commands that it offers: pages have buttons for them.
func verdict(a *pb.Attack) string {
	text := strings.Replace(format.WithoutOptions(a.GetWhy()), " ["+a.GetExplanation()+"]", "", 1) // pages show that by itself
	clauses := strings.Split(text, "; ")
	kept := slices.DeleteFunc(clauses, commandLine.MatchString)
	if len(kept) == 0 {
		return sentence(clause(a))
	}
	return sentence(strings.Join(kept, "; "))
}

func unverified(a *pb.Attack) bool { return a.GetWhyCode() == string(incident.UnverifiedCode) }
