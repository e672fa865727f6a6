// Package configure implements the commands that maintain documents: apply, plan, import,
// customers, links and policies.
package configure
