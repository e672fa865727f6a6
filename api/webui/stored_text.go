// This file parses texts that other versions of tidegate write. It must keep recognising:
//   - "ACTION for TARGET, TARGET: DETAIL" in Approval.what of a start request. The leader, which
//     may run another version, writes this text, and the message has no fields for its parts.
//   - "# Drill: " at the start of a drill's report.md, because old reports stay on disk.
//
// The texts are written by packages api and internal/lab/drill, which this package may not import.

package webui

import "strings"

const (
	beforeTargets   = " for "
	betweenTargets  = ", "
	beforeDetail    = ": "
	drillHeadPrefix = "# Drill: "
)

// shortenStartRequest reduces the description of a start request to its action and first target.
func shortenStartRequest(description string) string {
	if summary, _, _ := strings.CutLast(description, beforeDetail); summary != "" {
		description = summary
	}
	action, targets, ok := strings.Cut(description, beforeTargets)
	if !ok {
		return description
	}
	target, _, more := strings.Cut(targets, betweenTargets)
	short := action + " for " + displayPrefix(target)
	if more {
		short += " and more"
	}
	return short
}

// drillHeadline returns the result that the first line of a drill's report states.
func drillHeadline(report string) string {
	line, _, _ := strings.Cut(report, "\n")
	return strings.TrimPrefix(line, drillHeadPrefix)
}
