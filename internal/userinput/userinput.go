// Package userinput reads what people type where the meaning depends on the context, or may not be the intended one: times, rates, lists
// of matches and mail addresses. Package spelling has the grammar of single values. The command line, the web UI and the API call it.
//
// An ambiguous spelling that an earlier version accepted keeps its meaning. It gets a doubt: a sentence that says how the text is
// read, and how to write the other meaning.
package userinput
