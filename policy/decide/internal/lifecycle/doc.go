// Package lifecycle holds the steps in the life of a mitigation that several kinds of request
// share: starting it, waiting for approval, the canary trial, renewal, escalation, narrowing, the
// hold-down time and the end.
package lifecycle
