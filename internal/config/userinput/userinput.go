// Package userinput parses user input whose meaning depends on the context or may differ from the
// intended one: times, rates, lists of matches and mail addresses. Package spelling defines the
// syntax of single values. The CLI, the web UI, the API and the parsers of configuration files call
// it.
//
// Ambiguous input that an earlier version accepted keeps its meaning, but produces a warning. The
// warning states how the input is interpreted, and how to write the other meaning.
package userinput
