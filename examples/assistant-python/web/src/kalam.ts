// Written by `kalam types`; do not edit.

export interface AppConversations {
  id: string;
  title: string;
  updated_at: Date;
}
export interface AppConversationsNew {
  id: string;
  title: string;
  updated_at?: Date;
}

export interface AppMemories {
  id: string;
  body: string;
}
export interface AppMemoriesNew {
  id?: string;
  body: string;
}

export interface AppNotes {
  id: string;
  name: string;
  body: string;
}
export interface AppNotesNew {
  id?: string;
  name: string;
  body: string;
}

export interface AppPassages {
  id: string;
  note: string;
  body: string;
  model: string | null;
  embedding: number[] | null;
}
export interface AppPassagesNew {
  id?: string;
  note: string;
  body: string;
  model?: string | null;
  embedding?: number[] | null;
}

export interface AppQuestions {
  id: string;
  conversation: string;
  body: string;
}
export interface AppQuestionsNew {
  id?: string;
  conversation: string;
  body: string;
}

export interface AppReplies {
  question: string;
  body: string;
  error: string | null;
  stopped: boolean;
}
export interface AppRepliesNew {
  question: string;
  body: string;
  error?: string | null;
  stopped?: boolean;
}

export interface AppSearchNotesRow {
  name: string | null;
  body: string | null;
}

/** The row type and the insert type of each table. */
export interface Schema {
  'app.conversations': { row: AppConversations; new: AppConversationsNew };
  'app.memories': { row: AppMemories; new: AppMemoriesNew };
  'app.notes': { row: AppNotes; new: AppNotesNew };
  'app.passages': { row: AppPassages; new: AppPassagesNew };
  'app.questions': { row: AppQuestions; new: AppQuestionsNew };
  'app.replies': { row: AppReplies; new: AppRepliesNew };
  'app.ask()': { row: { result: string | null }; new: { chat: string | null; question: string | null; } };
  'app.retry()': { row: { result: unknown | null }; new: { question_id: string | null; } };
  'app.search_notes()': { row: { rows: AppSearchNotesRow[] }; new: { words: string | null; model_name: string | null; meaning: number[] | Float32Array | null; } };
  'app.stop()': { row: { result: unknown | null }; new: { question_id: string | null; } };
}

/** The types of each query in the program, by its text. They are `never` if it is invalid. */
export interface Queries {
  'SELECT * FROM app.conversations ORDER BY updated_at DESC': {
    params: [];
    row: {
      id: string;
      title: string;
      updated_at: Date;
      _seq: string;
      _deleted: boolean;
    };
  };
  'SELECT * FROM app.memories ORDER BY id DESC': {
    params: [];
    row: {
      id: string;
      body: string;
      _seq: string;
      _deleted: boolean;
    };
  };
  'SELECT n.id, n.name, count(p.id)::int AS passages, count(p.model)::int AS vectors\n  FROM app.notes n LEFT JOIN app.passages p ON p.note = n.id GROUP BY n.id, n.name ORDER BY n.id DESC': {
    params: [];
    row: {
      id: string;
      name: string;
      passages: number;
      vectors: number;
    };
  };
  'SELECT q.id, q.body AS question, r.body AS reply, r.error, r.stopped\n  FROM app.questions q LEFT JOIN app.replies r ON r.question = q.id WHERE q.conversation = $1 ORDER BY q.id': {
    params: [string | null];
    row: {
      id: string;
      question: string;
      reply: string | null;
      error: string | null;
      stopped: boolean | null;
    };
  };
  'SELECT used_writes::int AS used, limit_writes::int AS allowed FROM system.quotas\n  WHERE table_name = \'questions\' AND period = \'day\'': {
    params: [];
    row: {
      used: number | null;
      allowed: number | null;
    };
  };
}
declare global {
  interface KalamQueries extends Queries {}
}
