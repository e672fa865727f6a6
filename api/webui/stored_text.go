// This file parses texts that are stored without a typed equivalent.

package webui

import "strings"

// drillHeadline returns the result that the first line of a drill's report states. Package
// internal/lab/drill writes that line, and old reports stay on disk.
func drillHeadline(report string) string {
	line, _, _ := strings.Cut(report, "\n")
	return strings.TrimPrefix(line, "# Drill: ")
}
