// This file writes and parses the reason for an unknown day. The raft log stores that reason as one
// string of the form "code: detail", so the separator must not change.

package linkusage

import "strings"

// detailSeparator separates a reason code from its detail.
const detailSeparator = ": "

// withDetail appends a detail to a reason code.
func withDetail(code, detail string) string {
	if detail == "" {
		return code
	}
	return code + detailSeparator + detail
}

// SplitReason separates the reason for an unknown day into its code and the interface on which the
// link was seen, which may be empty.
func SplitReason(why string) (code, seenAt string) {
	code, seenAt, _ = strings.Cut(why, detailSeparator)
	return code, seenAt
}
