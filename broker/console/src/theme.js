// Applies the chosen theme before the first paint. A module would run after it.
try {
	document.documentElement.dataset.theme = localStorage.getItem("millrace-theme") ?? "system";
} catch {
	// The browser forbids storage, so the system's theme applies.
}
