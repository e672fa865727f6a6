// Package display holds the wording that the command line, the web UI, reports, mail and alerts
// share: actions and rules, the names of events, the outcomes of proposals, and the escaping of
// users' text. It words the API's typed fields. Package format has the units and counts.
package display
