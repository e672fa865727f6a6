// Package userinput parses user input whose meaning depends on the context or may differ from the
// intended one: times, rates, lists of matches and mail addresses. Package spelling defines the
// syntax of single values. The CLI, the web UI, the API and the parsers of configuration files call
// it.
//
// Input that has two meanings is refused with a *spelling.Error, which says how to write each.
package userinput
