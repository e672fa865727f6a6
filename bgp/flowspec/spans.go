package flowspec

import (
	"cmp"
	"slices"
)

// appendSpans appends the values in [0, most] that a list of numeric operators matches (RFC 8955
// section 4.2.1.1), as sorted ranges that neither overlap nor touch.
func appendSpans(to []Range, ops []Op, most uint64) []Range {
	begin := len(to)
	for i := 0; i < len(ops); {
		group := len(to)
		to = append(to, Range{Hi: most})
		to = ops[i].restrictRanges(to, group)
		for i++; i < len(ops) && ops[i].Flags&And != 0; i++ {
			to = ops[i].restrictRanges(to, group)
		}
	}
	return joinSpans(to, begin)
}

// restrictRanges reduces the ranges in to[from:] to the values that o matches.
func (o Op) restrictRanges(to []Range, from int) []Range {
	const top = 1<<64 - 1
	less := o.Flags&LT != 0
	same := o.Flags&EQ != 0
	more := o.Flags&GT != 0
	switch {
	case less && more && same:
		return to
	case less && more:
		return removeValue(to, from, o.Value)
	case more && same:
		return clipRanges(to, from, Range{Lo: o.Value, Hi: top})
	case more:
		return clipRanges(to, from, Range{Lo: o.Value + 1, Hi: top})
	case less && same:
		return clipRanges(to, from, Range{Hi: o.Value})
	case less && o.Value > 0:
		return clipRanges(to, from, Range{Hi: o.Value - 1})
	case same:
		return clipRanges(to, from, One(o.Value))
	}
	return to[:from]
}

// removeValue removes v from the ranges in to[from:]. The result may be unsorted.
func removeValue(to []Range, from int, v uint64) []Range {
	for i := from; i < len(to); i++ {
		r := to[i]
		if v < r.Lo || v > r.Hi {
			continue
		}
		to = slices.Delete(to, i, i+1)
		if r.Lo < v {
			to = append(to, Range{r.Lo, v - 1})
		}
		if v < r.Hi {
			to = append(to, Range{v + 1, r.Hi})
		}
		return to
	}
	return to
}

// clipRanges reduces the ranges in to[from:] to their intersection with the range keep.
func clipRanges(to []Range, from int, keep Range) []Range {
	n := from
	for _, r := range to[from:] {
		r.Lo, r.Hi = max(r.Lo, keep.Lo), min(r.Hi, keep.Hi)
		if r.Lo <= r.Hi {
			to[n] = r
			n++
		}
	}
	return to[:n]
}

// joinSpans sorts the ranges in to[from:] in place, and merges those that overlap or are adjacent.
func joinSpans(to []Range, from int) []Range {
	all := to[from:]
	if len(all) < 2 {
		return to
	}
	slices.SortFunc(all, func(a, b Range) int { return cmp.Compare(a.Lo, b.Lo) })
	n := 0
	for _, r := range all[1:] {
		if last := &all[n]; r.Lo <= last.Hi || r.Lo-last.Hi == 1 {
			last.Hi = max(last.Hi, r.Hi)
		} else {
			n++
			all[n] = r
		}
	}
	return to[:from+n+1]
}

// JoinRanges returns a sorted copy of ranges in which overlapping and adjacent ranges are merged.
func JoinRanges(ranges []Range) []Range { return joinSpans(slices.Clone(ranges), 0) }

// CommonRanges returns the intersection of a and b, which must both be sorted and merged (see
// JoinRanges).
func CommonRanges(a, b []Range) []Range { return intersectSpans(slices.Clone(a), 0, b) }
