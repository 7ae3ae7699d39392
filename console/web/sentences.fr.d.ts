// The console generates this script from the table in crates/api/src/alerts.rs.

export const sentences: Record<string, string>;
