package webui

import (
	"html/template"
	"strconv"
)

// pageSize is the number of rows on one page of a list.
const pageSize = 50

// maxPage limits the page number, so that a list requests at most 10,000 rows from the API.
const maxPage = 200

// pager holds the links to the previous and the next page of a list. A link is empty if there is no
// such page.
type pager struct{ Previous, Next template.URL }

// pageNumber returns the requested page number, between 1 and maxPage.
func (r *pageRequest) pageNumber() int {
	n, _ := strconv.Atoi(r.URL.Query().Get("page")) // An invalid number selects the first page.
	return min(max(n, 1), maxPage)
}

func (r *pageRequest) pager(more bool) pager {
	link := func(n int) template.URL {
		q := r.URL.Query()
		q.Set("page", strconv.Itoa(n))
		return template.URL("?" + q.Encode())
	}
	var p pager
	n := r.pageNumber()
	if n > 1 {
		p.Previous = link(n - 1)
	}
	if more && n < maxPage {
		p.Next = link(n + 1)
	}
	return p
}

// currentPageRows returns the rows that belong on the requested page of a list, given all rows and
// the page size.
func currentPageRows[T any](r *pageRequest, all []T, size int) []T {
	n := r.pageNumber()
	return all[min(len(all), (n-1)*size):min(len(all), n*size)]
}
