// The components and hooks that pages are made of.

export * from "./change";
export * from "./chart";
export * from "./code";
export * from "./dialog";
export * from "./download";
export * as format from "./format";
export * from "./forms";
export * from "./icon";
export * from "./layout";
export * from "./meter";
export * from "./query";
export * from "./range";
export * from "./router";
export * from "./session";
export * from "./states";
export * from "./table";
export * from "./tabs";
export * from "./text";
