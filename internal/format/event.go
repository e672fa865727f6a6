package format

import (
	"cmp"
	"regexp"
	"strings"
)

// Event words an entry of a mitigation's history for people. The API calls the events about email "told", "not-told" and "mail-delayed", and
// begins their text with the kinds of notice.
func Event(what, text string) (string, string) {
	kinds, text := cutNoticeKinds(what, text)
	switch what {
	case "told":
		what = "email sent"
	case "not-told":
		what = "email failed"
	case "mail-delayed":
		what = "email delayed"
	case "reached":
		what = "advertised"
	case "not-reached":
		what = "not advertised"
	}
	return what + kinds, text
}

// Change says what a kind of change in the log is: PutMitigation is "mitigation updated".
func Change(kind string) string {
	if text, ok := map[string]string{"PutAttack": "attack report", "PutResult": "answer stored", "NoteMailed": "mail sent", "PutLetter": "link email", "NoteDifferences": "differences recorded"}[kind]; ok {
		return text
	}
	words := strings.ToLower(regexp.MustCompile("([a-z])([A-Z])").ReplaceAllString(kind, "$1 $2"))
	switch verb, object, _ := strings.Cut(words, " "); verb {
	case "put":
		return object + " updated"
	case "delete", "remove":
		return object + " removed"
	case "end":
		return object + " ended"
	default:
		return words
	}
}

// Heading is Event for the web UI and reports.
func Heading(what, text string) (string, string) {
	kinds, text := cutNoticeKinds(what, text)
	return Happened(what) + kinds, text
}

// Happened is the heading of an event, or of the end of a mitigation, in the web UI and in reports. Other text is returned as it is.
func Happened(what string) string {
	return cmp.Or(map[string]string{
		"started":      "Started",
		"merged":       "Another report merged",
		"cause-over":   "One of the attacks ended",
		"escalated":    "Escalated",
		"step-refused": "Escalation refused",
		"narrowed":     "Narrowed",
		"held":         "Kept unchanged",
		"kept-off":     "Rule withheld from a router",
		"let-in":       "Rule sent to that router again",
		"borne":        "Canary passed",
		"next-tries":   "Canary moved to another router",
		"took-over":    "Replaced another mitigation",
		"quiet":        "Attack paused, hold-down started",
		"revived":      "The attack came back",
		"relaxed":      "De-escalated",
		"reached":      "Rules advertised to the first router",
		"told":         "Customer notified by mail",
		"not-reached":  "Rules not advertised yet",
		"mail-delayed": "Mail to the customer was delayed",
		"not-told":     "Mail to a contact failed",
		"extended":     "Extended",
		"requested":    "Requested",
		"asked":        "Approval requested",
		"approved":     "Approved",
		"rejected":     "Rejected",
		"lapsed":       "Request expired",
		"break-glass":  "Done without approval",
		"ended":        "Ended",
		"fell-back":    "Scrubber fallback",
		"offloaded":    "Filtering by the provider",
		"revised":      "Revised by the detector",
		"diverted":     "Diverted to the scrubber",
		"expired":      "Expired",
		"withdrawn":    "Withdrawn",
		"attack-over":  "The attack ended",
		"superseded":   "Replaced by another mitigation",
		"nothing-left": "No target is left",
		"not-approved": "Not approved in time",
	}[what], what)
}

// Reason is the reason of an audit record, for display. Those that the leader writes are part of the hash chain, and keep their stored words.
func Reason(by, reason string) string {
	if !strings.HasPrefix(by, "member/") {
		return Words(by, reason)
	}
	return leaderReason(reason)
}
