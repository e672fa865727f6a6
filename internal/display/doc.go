// Package display holds the wording that the command line, the web UI, reports, mail and alerts
// share: the names of events, the outcomes of proposals, and the escaping of users' text. Package
// format has the units and counts from which they are built.
package display
