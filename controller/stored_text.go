// This file recognises divergedText, which must keep its wording. A node that has diverged stores
// its error as text in raft's stable store, and a later version may read that text.

package controller

import "strings"

// divergedText is the text of ErrDiverged, and so the beginning of the stored error.
const divergedText = "the state of this node is not that of the cluster"

// divergenceDetail returns what follows divergedText in the stored error, including the separator.
func divergenceDetail(stored string) string {
	return strings.TrimPrefix(stored, divergedText)
}
